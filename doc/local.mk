# The manual and the service.

dist_man_MANS = doc/flotilla.1 doc/flotillad.8
dist_doc_DATA = LICENSE CHANGELOG.md doc/README.md doc/tutorial.md \
    doc/choosing.md doc/install.md doc/moving.md doc/frameworks.md doc/clients.md doc/containers.md doc/production.md \
    doc/laptop.md doc/two-machines.md doc/staging.md doc/upgrading.md doc/top.md doc/troubleshooting.md doc/disaster.md \
    doc/guarantees.md doc/operations.md doc/backup.md doc/changes.md doc/follow.md doc/security.md doc/sql.md doc/http-sql.md \
    doc/prompt.md doc/key-value.md doc/programs.md doc/databases.md doc/files.md doc/copies.md doc/sqlite.md \
    doc/attack.md doc/performance.md doc/glossary.md \
    doc/design.md doc/protocol.md doc/libraft.md doc/roadmap.md \
    doc/flotillad.conf doc/flotilla-run.service doc/flotilla-alerts.yml doc/haproxy.cfg doc/kubernetes.yaml \
    doc/kubernetes-rollout.sh
imagesdir = $(docdir)/images
dist_images_DATA = doc/images/watch.svg
systemdunitdir = $(prefix)/lib/systemd/system
dist_systemdunit_DATA = doc/flotillad.service

# Installed, the changelog lies beside the pages that it links to.
install-data-hook:
	sed -i 's,](doc/,](,g' '$(DESTDIR)$(docdir)/CHANGELOG.md'

EXTRA_DIST += doc
