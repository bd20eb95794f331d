# One tarball that runs wherever it is unpacked: see packaging/tarball/build.

EXTRA_DIST += packaging/tarball
CLEAN_FOLDERS += tarball-build

# make tarball [ARCH=x86_64|aarch64]. From a copy, because configure refuses sources that have a build in them.
ARCH = $$(uname -m)
tarball:
	$(MKDIR_P) tarball-build
	$(MAKE) $(AM_MAKEFLAGS) distdir distdir=tarball-build/src
	tarball-build/src/packaging/tarball/build $(VERSION) $(ARCH) tarball-build/$(ARCH)
.PHONY: tarball
