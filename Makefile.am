# One Makefile for everything, made of a local.mk in each folder. See CONTRIBUTING.md.

# xxHash must read its input with memcpy. Its default for gcc can break strict aliasing: on arm64, the
# compiler then drops stores that fill the input.
BASE_CPPFLAGS = -std=gnu23 -I$(top_srcdir) -D_GNU_SOURCE= -DXXH_INLINE_ALL -DXXH_FORCE_MEMORY_ACCESS=0
AM_CPPFLAGS = $(BASE_CPPFLAGS) -DFLOTILLA_VERSION=\"$(PACKAGE_VERSION)\" \
    -DFLOTILLA_DOCDIR=\"$(docdir)\" -DFLOTILLA_LIBEXECDIR=\"$(libexecdir)/flotilla\"
AM_CFLAGS = $(WARN_CFLAGS) $(SANITIZE_CFLAGS) $(RAFT_CFLAGS) $(UV_CFLAGS) \
    $(MHD_CFLAGS) $(JANSSON_CFLAGS) $(CONFIG_CFLAGS) $(CURL_CFLAGS) $(EXPAT_CFLAGS) \
    $(SQLITE_CFLAGS) $(XXHASH_CFLAGS) $(LZ4_CFLAGS) $(GNUTLS_CFLAGS) \
    $(SODIUM_CFLAGS) $(CMOCKA_CFLAGS)
AM_LDFLAGS = $(SANITIZE_CFLAGS)
ARFLAGS = cr

# The folders add to these.
bin_PROGRAMS =
noinst_PROGRAMS =
check_PROGRAMS =
EXTRA_PROGRAMS =
noinst_LIBRARIES =
BUILT_SOURCES =
CLEAN_FOLDERS =
EXTRA_DIST = README.md CONTRIBUTING.md autogen.sh quickstart .ci/run .gitignore Dockerfile \
    SECURITY.md \
    .dockerignore build-aux/commit build-aux/compiler build-aux/install-packages build-aux/source-files \
    build-aux/test-summary

include lib/local.mk
include lib/trust/local.mk
include lib/history/local.mk
include lib/btree/local.mk
include lib/dialect/local.mk
include lib/archive/local.mk
include lib/worker/local.mk
include ext/local.mk
include workers/local.mk
include sql/local.mk
include daemon/http/page/local.mk
include daemon/local.mk
include cli/attack/local.mk
include cli/run/local.mk
include cli/local.mk
include packaging/npm/local.mk
include doc/local.mk
include packaging/debian/local.mk
include packaging/tarball/local.mk
include tests/local.mk

# What --version prints. The file is written only when that changes, and only a few sources include it.
BUILT_SOURCES += version.h
version.h: FORCE
	@commit=$$($(srcdir)/build-aux/commit); \
	line="#define VERSION_WITH_COMMIT \"$(VERSION)$${commit:++$$commit}\""; \
	grep -qsxF "$$line" $@ || echo "$$line" >$@
cli/flotilla-main.$(OBJEXT) daemon/base/settings/settings.$(OBJEXT) \
    daemon/base/worker_program.$(OBJEXT) workers/main.$(OBJEXT): version.h
# These get the version by a flag, whose change make does not notice.
daemon/clients/node_status.$(OBJEXT) daemon/members/presence.$(OBJEXT) ext/functions.$(OBJEXT) \
    ext/flotilla_so-functions.$(OBJEXT): $(srcdir)/package.json
.PHONY: FORCE

CLEANFILES = $(EXTRA_PROGRAMS) $(BUILT_SOURCES)
clean-local:
	rm -rf $(CLEAN_FOLDERS)

# Folders are taken whole, and what runs of tests left in them too.
# ./check by hand: as a file of EXTRA_DIST it would be the target "check", and
# make dist would run all tests.
dist-hook:
	cp -p $(srcdir)/check $(distdir)/check
	$(srcdir)/build-aux/commit >$(distdir)/.commit
	find $(distdir) -name __pycache__ -prune -exec rm -rf {} +
	find $(distdir)/tests -name '*.log' -exec rm -f {} +
	find $(distdir)/tests -name '*.trs' -exec rm -f {} +
	find $(distdir)/tests -name '*.o' -exec rm -f {} +
	find $(distdir)/tests \( -name .deps -o -name .dirstamp \) -prune \
	    -exec rm -rf {} +
	rm -rf $(distdir)/tests/cluster/next $(distdir)/tests/cluster/later
