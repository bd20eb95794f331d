# The manual and the service.

dist_man_MANS = doc/flotilla.1 doc/flotillad.8
dist_doc_DATA = LICENSE doc/attack.md doc/backup.md doc/changes.md doc/databases.md doc/design.md doc/key-value.md doc/libraft.md \
    doc/operations.md doc/performance.md doc/protocol.md doc/roadmap.md doc/security.md doc/sql.md \
    doc/clients.md doc/copies.md doc/glossary.md doc/http-sql.md doc/programs.md doc/prompt.md doc/troubleshooting.md \
    doc/flotillad.conf doc/flotilla-run.service doc/containers.md doc/files.md doc/frameworks.md doc/kubernetes.yaml \
    doc/kubernetes-rollout.sh doc/README.md doc/choosing.md doc/install.md doc/haproxy.cfg doc/sqlite.md \
    doc/flotilla-alerts.yml
imagesdir = $(docdir)/images
dist_images_DATA = doc/images/peers.svg doc/images/watch.svg
systemdunitdir = $(prefix)/lib/systemd/system
dist_systemdunit_DATA = doc/flotillad.service

EXTRA_DIST += doc
