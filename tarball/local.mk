# One tarball that runs wherever it is unpacked: see tarball/build.

# By name: the folder as a whole would be the target below.
EXTRA_DIST += tarball/build tarball/old-glibc tarball/unpack-debian tarball/notice.txt \
    tarball/glibc_2_28.c tarball/glibc_2_34.c tarball/musl.c
CLEAN_FOLDERS += tarball-build

# make tarball [ARCH=x86_64|aarch64]. From a copy, because configure refuses sources that have a build in them.
ARCH = $$(uname -m)
tarball:
	$(MKDIR_P) tarball-build
	$(MAKE) $(AM_MAKEFLAGS) distdir distdir=tarball-build/src
	tarball-build/src/tarball/build $(VERSION) $(ARCH) tarball-build/$(ARCH)
.PHONY: tarball
