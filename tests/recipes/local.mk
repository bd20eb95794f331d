# The examples of doc/guides/frameworks.md, ONLY="django go" or all: see README.md.

check-recipes: all
	$(srcdir)/tests/recipes/fetch recipes-build
	$(run_python) $(srcdir)/tests/recipes/run.py recipes-build $(ONLY)
.PHONY: check-recipes

EXTRA_DIST += tests/recipes
CLEAN_FOLDERS += recipes-build
