# A crash at every write: see README.md.

CRASH_TESTS = tests/crash/test_crash tests/crash/test_journal_crash tests/crash/test_history_crash
check_PROGRAMS += $(CRASH_TESTS)
EXTRA_DIST += tests/crash/README.md

# What the linker wraps are the steps of faultfs.h.
tests_crash_test_crash_SOURCES = tests/crash/test_crash.c \
    tests/crash/faultfs.c tests/crash/faultfs.h \
    tests/crash/powerloss.c tests/crash/powerloss.h
tests_crash_test_crash_LDFLAGS = $(AM_LDFLAGS) \
    $(wrap)posfile_store $(wrap)posfile_set_boot $(wrap)posfile_hashes \
    $(wrap)page_hash $(wrap)wal_index_store $(wrap)wal_region_append \
    $(wrap)wal_region_clean $(wrap)wal_index_set_backfill \
    $(wrap)wal_index_set_mark $(wrap)replica_mend $(wrap)posfile_write_again $(wrap)pwrite \
    $(wrap)ftruncate $(wrap)unlink $(wrap)posix_fallocate $(wrap)fsync

# And of raft's journal.
tests_crash_test_journal_crash_SOURCES = tests/crash/test_journal_crash.c \
    tests/unit/journal_model.c tests/unit/journal_model.h
tests_crash_test_journal_crash_LDFLAGS = $(AM_LDFLAGS) $(wrap)pwrite $(wrap)openat \
    $(wrap)renameat $(wrap)unlinkat $(wrap)fsync

# And of the history and an archive.
tests_crash_test_history_crash_SOURCES = tests/crash/test_history_crash.c $(past_model)
tests_crash_test_history_crash_LDFLAGS = $(AM_LDFLAGS) $(wrap)pwrite $(wrap)fsync $(wrap)rename \
    $(wrap)link $(wrap)unlink

# Some of the points, and others under the sanitizers; all: make check-crash.
if SANITIZE
CRASH_EVERY = 24
CRASH_SEED = $$(($${TEST_SEED:-1} + 1))
else
CRASH_EVERY = 5
CRASH_SEED = $${TEST_SEED:-1}
endif

check-crash:
	$(MAKE) $(AM_MAKEFLAGS) check TESTS='$(CRASH_TESTS)' CRASH_EVERY=1
.PHONY: check-crash
