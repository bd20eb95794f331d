# Changed rows from changed pages.

noinst_LIBRARIES += changes/libdiffer.a
changes_libdiffer_a_SOURCES = \
    changes/btree.c changes/btree.h \
    changes/differ.c changes/differ.h \
    changes/key_file.c changes/key_file.h \
    changes/layout.c changes/layout.h \
    changes/page_map.c changes/page_map.h \
    changes/record.c changes/record.h \
    changes/rows.c changes/rows.h \
    changes/schema.c changes/schema.h \
    changes/wipe.c changes/wipe.h
