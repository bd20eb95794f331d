# Models of who counts for a commit, of read leases and of rides: see README.md.

MODEL_TESTS = tests/model/test_model.py
EXTRA_DIST += $(MODEL_TESTS) tests/model/README.md tests/model/durable.pml tests/model/reads.pml \
    tests/model/rides.pml

check-model:
	$(run_python) $(srcdir)/$(MODEL_TESTS)
.PHONY: check-model
