# The files of the past, and a moment built from them.

noinst_LIBRARIES += history/libtrack.a
history_libtrack_a_SOURCES = \
    history/aging.c history/aging.h \
    history/copy.c history/copy.h \
    history/digest.c history/digest.h \
    history/draft.c history/draft.h \
    history/era.c history/era.h \
    history/excerpt.c history/excerpt.h \
    history/images.c history/images.h \
    history/io.c history/io.h \
    history/listing.c history/listing.h \
    history/ltx.c history/ltx.h \
    history/overview.c \
    history/page_index.c history/page_index.h \
    history/page_source.c history/page_source.h \
    history/reach.c history/reach.h \
    history/purge_point.h \
    history/replay.c history/replay.h \
    history/rewind.c history/rewind.h history/rewind_find.c \
    history/segment.c history/segment.h \
    history/track.c history/track.h \
    history/versions.c history/versions.h
