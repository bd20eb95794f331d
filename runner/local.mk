# `flotilla run`, which is part of cli/flotilla, and the library that it preloads.

file_op_sources = runner/file_op.c runner/file_op.h runner/file_op_spawn.c runner/written.c runner/written.h \
    runner/read_pass.c runner/read_pass.h
runner_sources = $(file_op_sources) runner/paths.c \
    runner/agent.c runner/agent.h runner/agent_move.c runner/agent_node.c \
    runner/advice.c runner/advice.h runner/first.c runner/first.h \
    runner/input.c runner/input.h runner/permit_server.c runner/permit_server.h \
    runner/local_note.c runner/local_note.h \
    runner/handlers.c runner/handlers.h runner/request.c runner/request.h \
    runner/call.c runner/call.h runner/checkpoint.c runner/checkpoint.h \
    runner/checker.c runner/checker.h runner/cmd_run.c runner/files.c \
    runner/filter.c runner/filter.h \
    runner/keeper.c runner/keeper.h runner/names.c runner/origin.c runner/origin.h runner/run.h \
    runner/read_turns.c runner/read_turns.h \
    runner/session.c runner/session.h runner/supervisor.c runner/tether.c runner/tether.h \
    runner/catch_up.c runner/catch_up.h runner/descendants.c runner/descendants.h \
    runner/reporter.c runner/reporter.h runner/singleton.c \
    ext/leader_link.c ext/leader_link_connect.c

# Is loaded into programs that have no sanitizer.
preloaddir = $(libexecdir)/flotilla
preload_PROGRAMS = runner/flotilla-run.so
runner_flotilla_run_so_SOURCES = runner/preload.c runner/preload.h runner/preload_files.c \
    runner/preload_stat.c
runner_flotilla_run_so_CFLAGS = $(WARN_CFLAGS) $(SQLITE_CFLAGS) -fPIC
runner_flotilla_run_so_LDFLAGS = -shared -Wl,--exclude-libs,ALL -Wl,--gc-sections
runner_flotilla_run_so_LDADD = runner/libpreload.a

# What it does not export.
noinst_LIBRARIES += runner/libpreload.a
runner_libpreload_a_SOURCES = $(file_op_sources) lib/base/db_name.c lib/directory/db_place.c lib/base/plain_text.c \
    lib/base/clock.c lib/base/fileio.c lib/format/posfile.c lib/format/wal.c lib/base/dirfile.c lib/directory/read_page.c lib/base/this_process.c
runner_libpreload_a_CFLAGS = $(WARN_CFLAGS) $(XXHASH_CFLAGS) -fPIC -ffunction-sections -Wp,-U_FORTIFY_SOURCE
