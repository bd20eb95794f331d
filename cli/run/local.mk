# `flotilla run`, which is part of cli/flotilla, and the library that it preloads.

file_op_sources = cli/run/file_op.c cli/run/file_op.h cli/run/file_op_spawn.c cli/run/written.c cli/run/written.h \
    cli/run/read_pass.c cli/run/read_pass.h
runner_sources = $(file_op_sources) \
    cli/run/agent.c cli/run/agent.h cli/run/agent_move.c cli/run/agent_node.c cli/run/catch_up.c cli/run/catch_up.h \
    cli/run/cmd_cluster_run.c \
    cli/run/checker.c cli/run/checker.h cli/run/cmd_run.c cli/run/descendants.c cli/run/descendants.h \
    cli/run/input.c cli/run/input.h cli/run/keeper.c cli/run/keeper.h cli/run/reporter.c cli/run/reporter.h \
    cli/run/run.h cli/run/singleton.c \
    cli/run/supervisor/advice.c cli/run/supervisor/advice.h cli/run/supervisor/call.c cli/run/supervisor/call.h \
    cli/run/supervisor/checkpoint.c cli/run/supervisor/checkpoint.h cli/run/supervisor/files.c \
    cli/run/supervisor/filter.c cli/run/supervisor/filter.h cli/run/supervisor/first.c cli/run/supervisor/first.h \
    cli/run/supervisor/handlers.c cli/run/supervisor/handlers.h \
    cli/run/supervisor/local_note.c cli/run/supervisor/local_note.h cli/run/supervisor/names.c \
    cli/run/supervisor/origin.c cli/run/supervisor/origin.h cli/run/supervisor/paths.c \
    cli/run/supervisor/permit_server.c cli/run/supervisor/permit_server.h \
    cli/run/supervisor/read_turns.c cli/run/supervisor/read_turns.h \
    cli/run/supervisor/request.c cli/run/supervisor/request.h \
    cli/run/supervisor/session.c cli/run/supervisor/session.h cli/run/supervisor/supervisor.c \
    cli/run/supervisor/tether.c cli/run/supervisor/tether.h \
    ext/guest/leader_link.c ext/guest/leader_link_connect.c

# Is loaded into programs that have no sanitizer.
preloaddir = $(libexecdir)/flotilla
preload_PROGRAMS = cli/run/flotilla-run.so
cli_run_flotilla_run_so_SOURCES = cli/run/preload/preload.c cli/run/preload/preload.h cli/run/preload/preload_files.c \
    cli/run/preload/preload_stat.c
cli_run_flotilla_run_so_CFLAGS = $(WARN_CFLAGS) $(SQLITE_CFLAGS) -fPIC
cli_run_flotilla_run_so_LDFLAGS = -shared -Wl,--exclude-libs,ALL -Wl,--gc-sections
cli_run_flotilla_run_so_LDADD = cli/run/libpreload.a

# What it does not export.
noinst_LIBRARIES += cli/run/libpreload.a
cli_run_libpreload_a_SOURCES = $(file_op_sources) lib/base/db_name.c lib/directory/db_place.c lib/base/plain_text.c \
    lib/base/clock.c lib/base/fileio.c lib/format/posfile.c lib/format/wal.c lib/base/dirfile.c lib/directory/read_page.c lib/base/this_process.c
cli_run_libpreload_a_CFLAGS = $(WARN_CFLAGS) $(XXHASH_CFLAGS) -fPIC -ffunction-sections -Wp,-U_FORTIFY_SOURCE
