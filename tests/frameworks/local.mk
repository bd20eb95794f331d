# Django's and peewee's own tests, SUITES="peewee schema" or all: see README.md.

check-frameworks: all
	$(srcdir)/tests/frameworks/fetch frameworks-build
	$(run_python) $(srcdir)/tests/frameworks/run.py frameworks-build $(SUITES)
.PHONY: check-frameworks

EXTRA_DIST += tests/frameworks
CLEAN_FOLDERS += frameworks-build
