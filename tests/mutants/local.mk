# Planted bugs, each of which a test must catch: see README.md.

mutants:
	$(run_python) $(srcdir)/tests/mutants/run.py
.PHONY: mutants

EXTRA_DIST += tests/mutants
