# The Debian packages.

EXTRA_DIST += packaging/debian
CLEAN_FOLDERS += deb deb-root

# In deb/. From a copy, because dpkg-buildpackage cleans the sources.
deb:
	$(srcdir)/build-aux/install-packages --deb
	rm -rf deb
	$(MKDIR_P) deb
	$(MAKE) $(AM_MAKEFLAGS) distdir distdir=deb/$(PACKAGE)-$(VERSION)
	cd deb/$(PACKAGE)-$(VERSION) && cp -r packaging/debian . && dpkg-buildpackage --build=binary --no-sign
	@echo 'As root:' apt install ./deb/flotilla_*.deb ./deb/libsqlite3-mod-flotilla_*.deb
.PHONY: deb
