# Real daemons and clients: see ../README.md.

# The longest first, so that no core is idle at the end.
CLUSTER_TESTS = \
    tests/cluster/test_security.py \
    tests/cluster/test_restored.py \
    tests/cluster/test_durable.py \
    tests/cluster/test_parcels.py \
    tests/cluster/test_many.py \
    tests/cluster/test_file_ops.py \
    tests/cluster/test_run.py \
    tests/cluster/test_release.py \
    tests/cluster/test_backup.py \
    tests/cluster/test_backup_whole.py \
    tests/cluster/test_run_faults.py \
    tests/cluster/test_backup_archive.py \
    tests/cluster/test_swap.py \
    tests/cluster/test_joint.py \
    tests/cluster/test_damaged.py \
    tests/cluster/test_stored.py \
    tests/cluster/test_undo.py \
    tests/cluster/test_membership.py \
    tests/cluster/test_import.py \
    tests/cluster/test_newer_sqlite.py \
    tests/cluster/test_backup_history.py \
    tests/cluster/test_join.py \
    tests/cluster/test_scrub.py \
    tests/cluster/test_overwritten.py \
    tests/cluster/test_promises.py \
    tests/cluster/test_names.py \
    tests/cluster/test_local_socket.py \
    tests/cluster/test_clocks.py \
    tests/cluster/test_held_wal.py \
    tests/cluster/test_neighbours.py \
    tests/cluster/test_guest.py \
    tests/cluster/test_program_serving.py \
    tests/cluster/test_partition.py \
    tests/cluster/test_hrana.py \
    tests/cluster/test_addresses.py \
    tests/cluster/test_copies.py \
    tests/cluster/test_side_files.py \
    tests/cluster/test_backup_model.py \
    tests/cluster/test_resync.py \
    tests/cluster/test_returning.py \
    tests/cluster/test_zero_downtime.py \
    tests/cluster/test_undo_late.py \
    tests/cluster/test_undo_migrated.py \
    tests/cluster/test_run_local_files.py \
    tests/cluster/test_roles.py \
    tests/cluster/test_tenants.py \
    tests/cluster/test_sql.py \
    tests/cluster/test_commands.py \
    tests/cluster/test_verify.py \
    tests/cluster/test_connections.py \
    tests/cluster/test_group.py \
    tests/cluster/test_group_pages.py \
    tests/cluster/test_private.py \
    tests/cluster/test_rewind.py \
    tests/cluster/test_file_ops_random.py \
    tests/cluster/test_singleton.py \
    tests/cluster/test_page_checks.py \
    tests/cluster/test_disk_full.py \
    tests/cluster/test_prompt.py \
    tests/cluster/test_run_calls.py \
    tests/cluster/test_limits.py \
    tests/cluster/test_start.py \
    tests/cluster/test_changes.py \
    tests/cluster/test_config.py \
    tests/cluster/test_operators.py \
    tests/cluster/test_archive.py \
    tests/cluster/test_archive_keys.py \
    tests/cluster/test_drain.py \
    tests/cluster/test_round_trip.py \
    tests/cluster/test_scripts.py \
    tests/cluster/test_sync.py \
    tests/cluster/test_old_disks.py \
    tests/cluster/test_first.py \
    tests/cluster/test_program_status.py \
    tests/cluster/test_pipeline.py \
    tests/cluster/test_careful.py \
    tests/cluster/test_corruption.py \
    tests/cluster/test_refusals.py \
    tests/cluster/test_replaced.py \
    tests/cluster/test_orders.py \
    tests/cluster/test_tokens.py \
    tests/cluster/test_erased.py \
    tests/cluster/test_replaced_closed.py \
    tests/cluster/test_kv.py \
    tests/cluster/test_laptop.py \
    tests/cluster/test_changes_random.py \
    tests/cluster/test_quiet.py \
    tests/cluster/test_checkpoint.py \
    tests/cluster/test_outcomes.py \
    tests/cluster/test_replication.py \
    tests/cluster/test_rotate.py \
    tests/cluster/test_removal.py \
    tests/cluster/test_adopt.py \
    tests/cluster/test_lifecycle.py \
    tests/cluster/test_golden.py \
    tests/cluster/test_sheets.py \
    tests/cluster/test_powerloss.py \
    tests/cluster/test_singleton_traffic.py \
    tests/cluster/test_verdict.py \
    tests/cluster/test_recover.py \
    tests/cluster/test_recover_archive.py \
    tests/cluster/test_integrity.py \
    tests/cluster/test_replaced_run.py \
    tests/cluster/test_leave.py \
    tests/cluster/test_s3.py \
    tests/cluster/test_any_name.py \
    tests/cluster/test_similar_names.py \
    tests/cluster/test_command_trust.py \
    tests/cluster/test_changes_sql.py \
    tests/cluster/test_singleton_setup.py \
    tests/cluster/test_too_old.py \
    tests/cluster/test_deleted.py \
    tests/cluster/test_drop.py \
    tests/cluster/test_purge.py \
    tests/cluster/test_changed_offline.py \
    tests/cluster/test_reserve.py \
    tests/cluster/test_users.py \
    tests/cluster/test_modes.py \
    tests/cluster/test_moments.py \
    tests/cluster/test_run_others.py \
    tests/cluster/test_alerts.py \
    tests/cluster/test_terminal.py \
    tests/cluster/test_clients.py \
    tests/cluster/test_strangers.py \
    tests/cluster/test_fork.py \
    tests/cluster/test_watchdog.py \
    tests/cluster/test_worker_program.py \
    tests/cluster/test_no_processes.py \
    tests/cluster/test_run_copy.py \
    tests/cluster/test_prefer.py \
    tests/cluster/test_group_moments.py \
    tests/cluster/test_changes_command.py \
    tests/cluster/test_follow.py \
    tests/cluster/test_failover.py \
    tests/cluster/test_closed.py \
    tests/cluster/test_hosts.py \
    tests/cluster/test_round_trips.py \
    tests/cluster/test_home.py \
    tests/cluster/test_fresh_reads.py \
    tests/cluster/test_read_leases.py \
    tests/cluster/test_fresh_run.py \
    tests/cluster/test_setlk.py \
    tests/cluster/test_compatible.py \
    tests/cluster/test_upgrade.py \
    tests/cluster/test_late.py \
    tests/cluster/test_urls.py \
    tests/cluster/test_changes_filter.py \
    tests/cluster/test_events.py \
    tests/cluster/test_startup.py \
    tests/cluster/test_builds.py \
    tests/cluster/test_garbage.py \
    tests/cluster/test_settings.py \
    tests/cluster/test_first_steps.py \
    tests/cluster/test_page.py \
    tests/cluster/test_forward.py \
    tests/cluster/test_fresh_http.py \
    tests/cluster/test_stopped.py \
    tests/cluster/test_killloop.py \
    tests/cluster/test_holders.py \
    tests/cluster/test_top.py \
    tests/cluster/test_authors.py \
    tests/cluster/test_long_transactions.py \
    tests/cluster/test_tutorial.py \
    tests/cluster/test_proxies.py \
    tests/cluster/test_libsql.py
# Those of lab.py.
LAB_TESTS = \
    tests/cluster/test_sick_disk.py \
    tests/cluster/test_sick_links.py \
    tests/cluster/test_sick_writers.py \
    tests/cluster/test_status_users.py \
    tests/cluster/test_lab.py

# Selections, for jobs of ./check.
cluster_tests = $(patsubst %,tests/cluster/test_%.py,$(1))
# Between them, they use every program and worker. In this order: the daemon and the extension, the
# fault proxy, the workers for SQL and for changes, the watchdog, the archiver, `run`, the other commands.
PROGRAM_TESTS = $(call cluster_tests,resync guest group joint \
    outcomes hrana kv changes changes_sql changes_filter watchdog archive s3 run_calls run_others singleton \
    join removal purge erased archive_keys fork undo undo_late undo_migrated prompt rewind) tests/cli/test_load.py
OTHER_CLUSTER_TESTS = $(filter-out $(PROGRAM_TESTS),$(CLI_TESTS) $(CLUSTER_TESTS))
# They restart daemons or keep them busy, and suspend none for long.
SHIPPED_TESTS = $(call cluster_tests,zero_downtime replication limits lifecycle kv)
# Their nodes run a thread for each of hundreds of databases. With a fraction of a core, a loop waits seconds for its turn.
HEAVY_TESTS = $(call cluster_tests,many returning)
LIGHT_TESTS = $(filter-out $(HEAVY_TESTS),$(CLI_TESTS) $(CLUSTER_TESTS))
REMAINING_TESTS = $(filter-out $(PROGRAM_TESTS) $(SHIPPED_TESTS),$(LIGHT_TESTS))
# Their deadlines leave seconds to spare, and they compute little: a few may be judged at once.
SLACK_TESTS = $(call cluster_tests,singleton kv run_faults setlk swap outcomes hrana addresses run \
    orders sql lifecycle tutorial scrub membership disk_full connections) tests/cli/test_cli.py
TIGHT_TESTS = $(filter-out $(SLACK_TESTS),$(CLUSTER_TESTS) $(CLI_TESTS))
# A test may inherit its mark, but then its file names a module with this word.
RELEASE_TESTS = $(shell cd $(srcdir) && grep -l release $(CLI_TESTS) $(CLUSTER_TESTS))
# They give work to the daemon's threads.
THREAD_TESTS = $(call cluster_tests,resync scrub verify group first drop adopt closed archive \
    changes kv settings watchdog)
SHELL_TESTS = $(call cluster_tests,scripts changes_sql)

EXTRA_DIST += tests/cluster tests/clients

check-cluster:
	$(MAKE) $(AM_MAKEFLAGS) check TESTS='$(CLUSTER_TESTS)'
.PHONY: check-cluster

# What the tests start, besides the product.
cluster_programs = late/flotillad tests/cluster/next/flotillad tests/cluster/later/flotillad \
    tests/cluster/next/flotilla-worker tests/cluster/later/flotilla-worker \
    tests/cluster/guest tests/cluster/one_cache tests/cluster/syncspy.so tests/cluster/clockshift.so \
    tests/cluster/pagesize.so tests/cluster/own_functions.so tests/cluster/unproved.so tests/cluster/age_file \
    tests/cluster/program-shared tests/cluster/program-bundled tests/cluster/program-static
check_PROGRAMS += $(cluster_programs)
cluster-programs: $(cluster_programs)
.PHONY: cluster-programs

# For tests/late. It is beside daemon/, because a daemon looks for ../workers.
late_flotillad_SOURCES = daemon/main.c tests/cluster/late.c
late_flotillad_LDFLAGS = $(AM_LDFLAGS) $(wrap)db_claim $(wrap)raft_barrier \
	$(wrap)replica_restart_wal_now
late_flotillad_LDADD = $(daemon_flotillad_LDADD)

# For test_upgrade.py: a node of the next release, which still speaks this one's
# protocol, and one of a release that does not any more. Compiled anew is what
# reads a version; all of that has to be here, or it comes from the libraries.
upgrade_shared = lib/format/entry.c lib/wire/handshake.c lib/wire/wire.c
upgrade_daemon = daemon/main.c daemon/hooks.c daemon/clients/node_status.c daemon/members/voters.c \
    daemon/members/presence.c daemon/transport/transport_accept.c daemon/transport/transport_connect.c
upgrade_worker = workers/main.c ext/functions.c ext/guest/leader_link_connect.c
next_flags = $(BASE_CPPFLAGS) -DFLOTILLA_VERSION=\"next\" -DWIRE_VERSION=17 -DENTRY_FORMAT=8
later_flags = $(BASE_CPPFLAGS) -DFLOTILLA_VERSION=\"later\" -DWIRE_VERSION=17 -DHANDSHAKE_OLDEST=17 -DENTRY_FORMAT=8
tests_cluster_next_flotillad_SOURCES = $(upgrade_shared) $(upgrade_daemon)
tests_cluster_next_flotillad_CPPFLAGS = $(next_flags)
tests_cluster_next_flotillad_LDADD = $(DAEMON_LIBS)
tests_cluster_next_flotilla_worker_SOURCES = $(upgrade_shared) $(upgrade_worker)
tests_cluster_next_flotilla_worker_CPPFLAGS = $(next_flags)
tests_cluster_next_flotilla_worker_LDADD = $(workers_flotilla_worker_LDADD)
tests_cluster_later_flotillad_SOURCES = $(upgrade_shared) $(upgrade_daemon)
tests_cluster_later_flotillad_CPPFLAGS = $(later_flags)
tests_cluster_later_flotillad_LDADD = $(DAEMON_LIBS)
tests_cluster_later_flotilla_worker_SOURCES = $(upgrade_shared) $(upgrade_worker)
tests_cluster_later_flotilla_worker_CPPFLAGS = $(later_flags)
tests_cluster_later_flotilla_worker_LDADD = $(workers_flotilla_worker_LDADD)
$(tests_cluster_next_flotilla_worker_OBJECTS) $(tests_cluster_later_flotilla_worker_OBJECTS): version.h

# A client that stands in for its node, for test_guest.py.
tests_cluster_guest_SOURCES = tests/cluster/guest.c \
    lib/wire/frames.c lib/wire/frames.h ext/guest/leader_link.c ext/guest/leader_link.h ext/guest/leader_link_connect.c ext/guest/leader_link_impl.h
tests_cluster_guest_LDADD = $(CORE_LIBS)

tests_cluster_one_cache_SOURCES = tests/cluster/one_cache.c
tests_cluster_one_cache_LDADD = $(CORE_LIBS) -lpthread

# For test_run*.py, and without sanitizers, as programs are.
tests_cluster_program_shared_SOURCES = tests/cluster/program.c \
    tests/cluster/program_calls.c tests/cluster/program_calls.h \
    tests/cluster/program_files.c tests/cluster/program_files.h
tests_cluster_program_shared_CFLAGS = $(WARN_CFLAGS) $(SQLITE_CFLAGS)
tests_cluster_program_shared_LDFLAGS =
tests_cluster_program_shared_LDADD = $(SQLITE_LIBS) -lpthread
tests_cluster_program_bundled_SOURCES =
tests_cluster_program_bundled_LDADD = $(tests_cluster_program_shared_OBJECTS) -l:libsqlite3.a -lm
tests_cluster_program_bundled_DEPENDENCIES = $(tests_cluster_program_shared_OBJECTS)
tests_cluster_program_bundled_LINK = $(CC) -o $@
tests_cluster_program_static_SOURCES =
tests_cluster_program_static_LDADD = $(tests_cluster_program_bundled_LDADD)
tests_cluster_program_static_DEPENDENCIES = $(tests_cluster_program_shared_OBJECTS)
tests_cluster_program_static_LINK = $(CC) -static -o $@

tests_cluster_clockshift_so_SOURCES = tests/cluster/clockshift.c
tests_cluster_clockshift_so_CFLAGS = $(WARN_CFLAGS) -fPIC
tests_cluster_clockshift_so_LDFLAGS = -shared
tests_cluster_clockshift_so_LDADD =

tests_cluster_own_functions_so_SOURCES = tests/cluster/own_functions.c
tests_cluster_own_functions_so_CFLAGS = $(WARN_CFLAGS) $(SQLITE_CFLAGS) -fPIC
tests_cluster_own_functions_so_LDFLAGS = -shared
tests_cluster_own_functions_so_LDADD =

tests_cluster_age_file_SOURCES = tests/cluster/age_file.c

tests_cluster_unproved_so_SOURCES = tests/cluster/unproved.c
tests_cluster_unproved_so_CFLAGS = $(WARN_CFLAGS) $(SQLITE_CFLAGS) -fPIC
tests_cluster_unproved_so_LDFLAGS = -shared
tests_cluster_unproved_so_LDADD =

tests_cluster_pagesize_so_SOURCES = tests/cluster/pagesize.c
tests_cluster_pagesize_so_CFLAGS = $(WARN_CFLAGS) -fPIC
tests_cluster_pagesize_so_LDFLAGS = -shared
tests_cluster_pagesize_so_LDADD =

tests_cluster_syncspy_so_SOURCES = tests/cluster/syncspy.c
tests_cluster_syncspy_so_CFLAGS = $(WARN_CFLAGS) -fPIC
tests_cluster_syncspy_so_LDFLAGS = -shared
tests_cluster_syncspy_so_LDADD = -ldl
