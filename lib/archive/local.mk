# The history off the cluster.

noinst_LIBRARIES += lib/archive/libstore.a
lib_archive_libstore_a_SOURCES = \
    lib/archive/age.c lib/archive/age.h lib/archive/age_keys.c lib/archive/age_keys.h \
    lib/archive/choice.c lib/archive/choice.h lib/archive/environment.h lib/archive/keys.c lib/archive/keys_command.c \
    lib/archive/label.c lib/archive/label.h lib/archive/line.c lib/archive/line.h \
    lib/archive/retrieve.c lib/archive/retrieve.h lib/archive/roster.c lib/archive/roster.h \
    lib/archive/s3_answer.c lib/archive/s3_answer.h lib/archive/s3_request.c lib/archive/s3_request.h \
    lib/archive/s3_signature.c lib/archive/s3_signature.h lib/archive/s3_verdict.c lib/archive/s3_verdict.h \
    lib/archive/store.h lib/archive/store_directory.c lib/archive/store_s3.c \
    lib/archive/system_ca.c lib/archive/system_ca.h lib/archive/url.c lib/archive/url.h

# The daemon takes only url.o and age_keys.o from the archive's library, and so needs neither libcurl nor expat.
HISTORY_LIBS = lib/archive/libstore.a lib/history/libtrack.a
ARCHIVE_LIBS = $(HISTORY_LIBS) $(CURL_LIBS) $(EXPAT_LIBS) $(GNUTLS_LIBS) $(JANSSON_LIBS)
