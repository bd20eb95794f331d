# The manual and the service.

dist_man_MANS = doc/flotilla.1 doc/flotillad.8
dist_doc_DATA = LICENSE CHANGELOG.md doc/README.md doc/tutorial.md doc/guarantees.md doc/roadmap.md \
    doc/flotillad.conf doc/flotilla-run.service doc/flotilla-alerts.yml doc/haproxy.cfg doc/kubernetes.yaml \
    doc/kubernetes-rollout.sh
guidesdir = $(docdir)/guides
dist_guides_DATA = \
    doc/guides/choosing.md doc/guides/clients.md doc/guides/containers.md doc/guides/disaster.md \
    doc/guides/follow.md doc/guides/frameworks.md doc/guides/install.md doc/guides/laptop.md \
    doc/guides/moving.md doc/guides/production.md doc/guides/staging.md doc/guides/top.md \
    doc/guides/troubleshooting.md doc/guides/two-machines.md doc/guides/upgrading.md
referencedir = $(docdir)/reference
dist_reference_DATA = \
    doc/reference/attack.md doc/reference/backup.md doc/reference/changes.md doc/reference/copies.md \
    doc/reference/databases.md doc/reference/files.md doc/reference/glossary.md doc/reference/http-sql.md \
    doc/reference/capacity.md doc/reference/key-value.md doc/reference/operations.md doc/reference/performance.md \
    doc/reference/programs.md doc/reference/prompt.md doc/reference/security.md doc/reference/sql.md \
    doc/reference/sqlite.md
internalsdir = $(docdir)/internals
dist_internals_DATA = \
    doc/internals/design.md doc/internals/libraft.md doc/internals/protocol.md
imagesdir = $(docdir)/images
dist_images_DATA = doc/images/watch.svg
systemdunitdir = $(prefix)/lib/systemd/system
dist_systemdunit_DATA = doc/flotillad.service

# Installed, the changelog lies beside the pages that it links to.
install-data-hook:
	sed -i 's,](doc/,](,g' '$(DESTDIR)$(docdir)/CHANGELOG.md'

EXTRA_DIST += doc
