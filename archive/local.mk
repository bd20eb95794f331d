# The history off the cluster, and the process that sends it.

noinst_LIBRARIES += archive/libstore.a
archive_libstore_a_SOURCES = \
    archive/age.c archive/age.h archive/age_keys.c archive/age_keys.h \
    archive/system_ca.c archive/system_ca.h \
    archive/choice.c archive/choice.h \
    archive/feed.c archive/feed.h archive/feed_impl.h archive/feed_line.c archive/feed_look.c \
    archive/environment.h archive/keys.c archive/keys_command.c \
    archive/label.c archive/label.h \
    archive/line.c archive/line.h \
    archive/probe.c archive/probe.h \
    archive/retrieve.c archive/retrieve.h \
    archive/roster.c archive/roster.h \
    archive/s3_answer.c archive/s3_answer.h \
    archive/s3_request.c archive/s3_request.h \
    archive/s3_signature.c archive/s3_signature.h \
    archive/s3_verdict.c archive/s3_verdict.h \
    archive/store.h archive/store_directory.c archive/store_s3.c \
    archive/url.c archive/url.h

# The daemon takes only url.o and age_keys.o from the archive's library, and so needs neither libcurl nor expat.
HISTORY_LIBS = archive/libstore.a history/libtrack.a
ARCHIVE_LIBS = $(HISTORY_LIBS) $(CURL_LIBS) $(EXPAT_LIBS) $(GNUTLS_LIBS) $(JANSSON_LIBS)

archiverdir = $(libexecdir)/flotilla
archiver_PROGRAMS = archive/flotilla-archiver
archive_flotilla_archiver_SOURCES = archive/main.c archive/tasks.c archive/tasks.h \
    archive/tasks_roster.c archive/purge.c
archive_flotilla_archiver_LDADD = $(ARCHIVE_LIBS) $(CORE_LIBS) -lpthread
