# What the daemon and its workers share.

noinst_LIBRARIES += lib/worker/libworker.a
lib_worker_libworker_a_SOURCES = \
    lib/worker/event_ends.c lib/worker/event_ends.h lib/worker/frames.c lib/worker/frames.h \
    lib/worker/hrana_code.c lib/worker/hrana_code.h lib/worker/log.c lib/worker/log.h \
    lib/worker/log_file.c lib/worker/log_file.h lib/worker/owner.c lib/worker/owner.h \
    lib/worker/query.c lib/worker/query.h lib/worker/start.h lib/worker/unknown_tables.c lib/worker/unknown_tables.h
