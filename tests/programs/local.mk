# Others' programs under flotilla run, ONLY="go n8n" or all: see README.md.

check-programs: all
	$(srcdir)/tests/programs/fetch programs-build $(ONLY)
	$(run_python) $(srcdir)/tests/programs/run.py programs-build $(ONLY)
.PHONY: check-programs

EXTRA_DIST += tests/programs
CLEAN_FOLDERS += programs-build
