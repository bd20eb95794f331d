# SQLite's b-trees, records and schema, read from pages that nobody trusts.

noinst_LIBRARIES += lib/btree/libbtree.a
lib_btree_libbtree_a_SOURCES = \
    lib/btree/btree.c lib/btree/btree.h lib/btree/change.h lib/btree/layout.c lib/btree/layout.h \
    lib/btree/page_map.c lib/btree/page_map.h lib/btree/record.c lib/btree/record.h \
    lib/btree/schema.c lib/btree/schema.h lib/btree/wipe.c lib/btree/wipe.h
