# The programs that the daemon starts. Tests link most of them as a library.

noinst_LIBRARIES += workers/libworkers.a
workers_libworkers_a_SOURCES = \
    workers/watchdog.c workers/watchdog.h \
    workers/archiver/feed.c workers/archiver/feed.h workers/archiver/feed_impl.h workers/archiver/feed_line.c \
    workers/archiver/feed_look.c workers/archiver/probe.c workers/archiver/probe.h \
    workers/changes/differ.c workers/changes/differ.h workers/changes/event.c workers/changes/event.h \
    workers/changes/key_file.c workers/changes/key_file.h workers/changes/output.c workers/changes/output.h \
    workers/changes/pages.c workers/changes/pages.h \
    workers/changes/rows.c workers/changes/rows.h workers/changes/table_watch.c workers/changes/table_watch.h \
    workers/changes/worker.c workers/changes/worker.h \
    workers/kv/kv_entry.c workers/kv/kv_entry.h workers/kv/kv_read.c workers/kv/kv_table.c workers/kv/kv_table.h \
    workers/kv/kv_worker.c workers/kv/kv_write.c \
    workers/sql/adopt.c workers/sql/adopt.h workers/sql/confine.c workers/sql/confine.h workers/sql/connection.c \
    workers/sql/engine.c workers/sql/engine.h workers/sql/explain.c workers/sql/guard.c workers/sql/guard.h \
    workers/sql/hrana.c workers/sql/hrana.h workers/sql/hrana_error.c workers/sql/hrana_value.c \
    workers/sql/limits.c workers/sql/limits.h workers/sql/past.c workers/sql/past.h \
    workers/sql/pragmas.c workers/sql/pragmas.h workers/sql/query.c workers/sql/query.h \
    workers/sql/result.c workers/sql/result.h workers/sql/script.c workers/sql/script.h \
    workers/sql/slot.c workers/sql/slot.h workers/sql/unistr.c workers/sql/unistr.h \
    workers/sql/value.c workers/sql/value.h workers/sql/worker.c workers/sql/worker.h workers/sql/worker_serve.c \
    workers/sql/worker_slots.c workers/sql/worker_slots.h

workersdir = $(libexecdir)/flotilla
workers_PROGRAMS = workers/flotilla-worker workers/archiver/flotilla-archiver
workers_flotilla_worker_SOURCES = workers/main.c
workers_flotilla_worker_LDADD = workers/libworkers.a ext/libextension.a lib/worker/libworker.a lib/btree/libbtree.a \
    lib/dialect/libdialect.a lib/history/libtrack.a $(JANSSON_LIBS) $(CORE_LIBS) -lpthread
workers_archiver_flotilla_archiver_SOURCES = \
    workers/archiver/main.c workers/archiver/purge.c workers/archiver/tasks.c workers/archiver/tasks.h \
    workers/archiver/tasks_roster.c
workers_archiver_flotilla_archiver_LDADD = workers/libworkers.a $(ARCHIVE_LIBS) $(CORE_LIBS) -lpthread

# The table of the key-value API, as a string for workers/kv/kv_table.c.
workers/kv/kv_schema.h: $(srcdir)/sql/kv.sql
	@mkdir -p workers/kv
	$(AM_V_GEN)sed -e 's/[\\"]/\\&/g' -e 's/^/"/' -e 's/$$/\\n"/' \
	    $(srcdir)/sql/kv.sql > $@.tmp && mv $@.tmp $@
workers/kv/kv_table.$(OBJEXT): workers/kv/kv_schema.h
BUILT_SOURCES += workers/kv/kv_schema.h
