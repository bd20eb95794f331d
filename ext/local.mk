# The loadable extension.
#
# A program to automake, a shared object to the linker: nothing but this file
# is wanted, so libtool is not. It links libc and LZ4; SQLite comes from the host
# program, through the pointers that it hands to the entry point, also for lib/.

sqliteextdir = $(libdir)/sqlite3
sqliteext_PROGRAMS = ext/flotilla.so
extension_sources = \
    ext/changes.c ext/checkpoint.c ext/checkpoint.h ext/flotilla.c ext/fold.c ext/fork.c ext/functions.c \
    ext/index.c ext/index.h ext/internal.h ext/join.c ext/options.c ext/page_check.c ext/page_check.h ext/registry.c \
    ext/plain.c ext/plain.h ext/replicated.c ext/vfs.c ext/vtab.c ext/walfile.c \
    ext/commit/appends.c ext/commit/careful.c ext/commit/commit.c ext/commit/group_commit.c \
    ext/commit/joint.c ext/commit/joint.h ext/commit/last_commit.c ext/commit/note.c ext/commit/rerun.c \
    ext/commit/transaction.c ext/commit/transaction.h ext/commit/updates.c \
    ext/create/create.c ext/create/create_adopt.c ext/create/create_lock.c ext/create/create_pages.c \
    ext/create/create_wal.c \
    ext/guest/failover.c ext/guest/failover.h ext/guest/failover_commit.c ext/guest/failover_impl.h \
    ext/guest/leader_link.c ext/guest/leader_link.h ext/guest/leader_link_connect.c ext/guest/leader_link_impl.h \
    ext/host/file_mutex.c ext/host/host_sqlite.c ext/host/host_sqlite.h ext/host/pager.c ext/host/sqlite_private.c \
    ext/host/vdbe.c ext/host/vdbe.h \
    ext/lock/fresh.c ext/lock/lock.c ext/lock/lock_ahead.c ext/lock/lock_attempt.c ext/lock/lock_files.c \
    ext/lock/lock_impl.h ext/lock/lock_read.c ext/lock/lock_request.c ext/lock/lock_reserve.c ext/lock/statement.c \
    ext/lock/wait_limit.c ext/lock/wait_limit.h \
    ext/run/run.h ext/run/run_methods.c ext/run/run_rules.c ext/run/run_vfs.c
# packaging/npm/install.js compiles lib/ and ext/ in the same way. package.json leaves out some files of lib/ that
# only the programs use.
ext_flotilla_so_SOURCES = $(extension_sources) \
    $(core_sources)
ext_flotilla_so_CPPFLAGS = $(AM_CPPFLAGS) \
    -include $(srcdir)/ext/host/host_sqlite.h
ext_flotilla_so_CFLAGS = $(AM_CFLAGS) -fPIC -fvisibility=hidden $(EXT_TLS)
# SQLite unloads an extension whose loading failed; its VFS may be in use by then.
ext_flotilla_so_LDFLAGS = $(AM_LDFLAGS) -shared $(EXT_NO_UNDEFINED) \
    -Wl,-z,nodelete -Wl,--exclude-libs,ALL
ext_flotilla_so_LDADD = $(LZ4_LIBS) $(SODIUM_STATIC)
if SANITIZE
# Keeps thread-local variables off the heap. If their block starts 16 bytes into a page, gcc 12's
# leak checker reads its bounds from a header that glibc no longer writes, and crashes.
EXT_TLS = -ftls-model=initial-exec
else
EXT_NO_UNDEFINED = -Wl,-z,defs
endif

# For flotilla-worker, which has it compiled in.
noinst_LIBRARIES += ext/libextension.a
ext_libextension_a_SOURCES = $(extension_sources)
