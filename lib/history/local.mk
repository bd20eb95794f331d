# The files of the past, and a moment built from them.

noinst_LIBRARIES += lib/history/libtrack.a
lib_history_libtrack_a_SOURCES = \
    lib/history/aging.c lib/history/aging.h \
    lib/history/copy.c lib/history/copy.h \
    lib/history/digest.c lib/history/digest.h \
    lib/history/draft.c lib/history/draft.h \
    lib/history/era.c lib/history/era.h \
    lib/history/excerpt.c lib/history/excerpt.h \
    lib/history/images.c lib/history/images.h \
    lib/history/io.c lib/history/io.h \
    lib/history/listing.c lib/history/listing.h \
    lib/history/ltx.c lib/history/ltx.h \
    lib/history/overview.c \
    lib/history/page_index.c lib/history/page_index.h \
    lib/history/page_source.c lib/history/page_source.h \
    lib/history/reach.c lib/history/reach.h \
    lib/history/purge_point.h \
    lib/history/replay.c lib/history/replay.h \
    lib/history/rewind.c lib/history/rewind.h lib/history/rewind_find.c \
    lib/history/segment.c lib/history/segment.h \
    lib/history/track.c lib/history/track.h \
    lib/history/versions.c lib/history/versions.h
