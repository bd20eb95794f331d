# A model of who counts for a commit: see README.md.

MODEL_TESTS = tests/model/test_model.py
EXTRA_DIST += $(MODEL_TESTS) tests/model/README.md tests/model/durable.pml

check-model:
	$(run_python) $(srcdir)/$(MODEL_TESTS)
.PHONY: check-model
