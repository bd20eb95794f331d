# The application's SQLite is not ours: how the two differ, and how to run with another one.

noinst_LIBRARIES += dialect/libdialect.a
dialect_libdialect_a_SOURCES = \
    dialect/dialect.c dialect/dialect.h \
    dialect/library.c dialect/library.h \
    dialect/term.c dialect/term.h
