# Tests of the scripts that build the sources, and of those that judge them and the other tests.

META_TESTS = tests/meta/test_check.py tests/meta/test_judges.py tests/meta/test_build.py \
    tests/meta/test_sqlite_judge.py
EXTRA_DIST += $(META_TESTS)
