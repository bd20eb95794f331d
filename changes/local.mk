# Changed rows from changed pages.

noinst_LIBRARIES += changes/libdiffer.a
changes_libdiffer_a_SOURCES = \
    changes/differ.h
