# The application's SQLite is not ours: how the two differ, and how to run with another one.

noinst_LIBRARIES += lib/dialect/libdialect.a
lib_dialect_libdialect_a_SOURCES = \
    lib/dialect/dialect.c lib/dialect/dialect.h \
    lib/dialect/library.c lib/dialect/library.h \
    lib/dialect/term.c lib/dialect/term.h
