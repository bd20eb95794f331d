# SQLite's own tests, SCRIPTS="trans attach*" or sample or nearly all: see README.md.

WORKERS = 2
check-sqlite: all
	$(srcdir)/tests/sqlite/build sqlite-build
	$(run_python) $(srcdir)/tests/sqlite/run.py --workers '$(WORKERS)' \
	    sqlite-build $(SCRIPTS:%='%')
.PHONY: check-sqlite

EXTRA_DIST += tests/sqlite
CLEAN_FOLDERS += sqlite-build
