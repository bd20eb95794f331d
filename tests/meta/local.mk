# Tests of the scripts that judge the other tests and the sources.

META_TESTS = tests/meta/test_judges.py
EXTRA_DIST += $(META_TESTS)
