# Each module alone.

# The slowest first, so that no core is idle at the end.
UNIT_TESTS = \
    tests/unit/test_replica \
    tests/unit/test_faults \
    tests/unit/test_resync \
    tests/unit/test_history_random \
    tests/unit/test_ext_daemon \
    tests/unit/test_mend \
    tests/unit/test_rewind \
    tests/unit/test_versions \
    tests/unit/test_watchdog \
    tests/unit/test_kv \
    tests/unit/test_activity \
    tests/unit/test_archive_store \
    tests/unit/test_arrivals \
    tests/unit/test_checks \
    tests/unit/test_commands \
    tests/unit/test_commit_rules \
    tests/unit/test_copies \
    tests/unit/test_db \
    tests/unit/test_db_closed \
    tests/unit/test_db_files \
    tests/unit/test_db_owner \
    tests/unit/test_db_parts \
    tests/unit/test_db_ring \
    tests/unit/test_differ \
    tests/unit/test_drain \
    tests/unit/test_entry \
    tests/unit/test_era \
    tests/unit/test_events \
    tests/unit/test_ext \
    tests/unit/test_ext_commit \
    tests/unit/test_ext_first \
    tests/unit/test_ext_loading \
    tests/unit/test_ext_pragmas \
    tests/unit/test_ext_waiting \
    tests/unit/test_failover \
    tests/unit/test_fair \
    tests/unit/test_feed \
    tests/unit/test_fence \
    tests/unit/test_contention \
    tests/unit/test_format1 \
    tests/unit/test_health \
    tests/unit/test_history \
    tests/unit/test_http \
    tests/unit/test_index \
    tests/unit/test_journal \
    tests/unit/test_keep \
    tests/unit/test_leader \
    tests/unit/test_inflight \
    tests/unit/test_log_reach \
    tests/unit/test_leader_link \
    tests/unit/test_early_rules \
    tests/unit/test_gather \
    tests/unit/test_prefer_rules \
    tests/unit/test_traffic \
    tests/unit/test_lag \
    tests/unit/test_lease \
    tests/unit/test_ledger \
    tests/unit/test_link \
    tests/unit/test_lockq \
    tests/unit/test_log_file \
    tests/unit/test_reach_rules \
    tests/unit/test_mandate \
    tests/unit/test_copied \
    tests/unit/test_members \
    tests/unit/test_messages \
    tests/unit/test_moment \
    tests/unit/test_newfile \
    tests/unit/test_nodefile \
    tests/unit/test_owner_of \
    tests/unit/test_page_compare \
    tests/unit/test_parcel \
    tests/unit/test_parcel_replicate \
    tests/unit/test_forecast \
    tests/unit/test_plain_text \
    tests/unit/test_json_text \
    tests/unit/test_sql_token \
    tests/unit/test_notes \
    tests/unit/test_proposal \
    tests/unit/test_raft_guard \
    tests/unit/test_replica_xattr \
    tests/unit/test_samples \
    tests/unit/test_secure \
    tests/unit/test_seed \
    tests/unit/test_settings \
    tests/unit/test_streams \
    tests/unit/test_streams_in \
    tests/unit/test_store \
    tests/unit/test_subprocess \
    tests/unit/test_touched \
    tests/unit/test_transport \
    tests/unit/test_tree \
    tests/unit/test_trust \
    tests/unit/test_status_programs \
    tests/unit/test_user \
    tests/unit/test_handover \
    tests/unit/test_node_verdict \
    tests/unit/test_read_index \
    tests/unit/test_replica_verdict \
    tests/unit/test_verdict \
    tests/unit/test_wal \
    tests/unit/test_watch \
    tests/unit/test_wire \
    tests/unit/test_worker
check_PROGRAMS += $(UNIT_TESTS)
EXTRA_DIST += tests/unit/host.h tests/unit/kind.h tests/unit/seed.h

# Those that have tests with deadlines: see kind.h.
TIMED_UNIT_TESTS = $(basename $(shell cd $(srcdir) && grep -l choose_by_kind $(UNIT_TESTS:=.c)))

ext_fixture = tests/unit/ext_fixture.c tests/unit/ext_fixture.h \
    tests/unit/fake_daemon.c tests/unit/fake_daemon.h
tests_unit_test_ext_SOURCES = tests/unit/test_ext.c $(ext_fixture)
tests_unit_test_ext_commit_SOURCES = tests/unit/test_ext_commit.c $(ext_fixture)
tests_unit_test_ext_daemon_SOURCES = tests/unit/test_ext_daemon.c $(ext_fixture)
tests_unit_test_ext_first_SOURCES = tests/unit/test_ext_first.c $(ext_fixture)
tests_unit_test_ext_loading_SOURCES = tests/unit/test_ext_loading.c $(ext_fixture)
tests_unit_test_ext_pragmas_SOURCES = tests/unit/test_ext_pragmas.c $(ext_fixture)
tests_unit_test_ext_waiting_SOURCES = tests/unit/test_ext_waiting.c $(ext_fixture)
tests_unit_test_history_random_SOURCES = tests/unit/test_history_random.c \
    tests/unit/effort.h
tests_unit_test_replica_SOURCES = tests/unit/test_replica.c tests/unit/effort.h

tests_unit_test_leader_link_SOURCES = tests/unit/test_leader_link.c \
    lib/wire/frames.c ext/guest/leader_link.c ext/guest/leader_link_connect.c
tests_unit_test_journal_SOURCES = tests/unit/test_journal.c \
    tests/unit/journal_model.c tests/unit/journal_model.h
past_model = tests/unit/past_model.c tests/unit/past_model.h
tests_unit_test_feed_SOURCES = tests/unit/test_feed.c $(past_model)
tests_unit_test_mend_SOURCES = tests/unit/test_mend.c $(past_model)
tests_unit_test_rewind_SOURCES = tests/unit/test_rewind.c $(past_model)
tests_unit_test_versions_SOURCES = tests/unit/test_versions.c $(past_model)
node_fixture = tests/unit/node_fixture.c tests/unit/node_fixture.h \
    tests/unit/fake_worker.c tests/unit/fake_worker.h
db_fixture = tests/unit/commits.c tests/unit/commits.h $(node_fixture)
tests_unit_test_db_SOURCES = tests/unit/test_db.c $(db_fixture)
tests_unit_test_db_closed_SOURCES = tests/unit/test_db_closed.c $(db_fixture)
tests_unit_test_db_files_SOURCES = tests/unit/test_db_files.c $(db_fixture)
tests_unit_test_db_parts_SOURCES = tests/unit/test_db_parts.c $(db_fixture)
tests_unit_test_db_ring_SOURCES = tests/unit/test_db_ring.c $(db_fixture)
tests_unit_test_log_reach_SOURCES = tests/unit/test_log_reach.c $(node_fixture)
tests_unit_test_leader_SOURCES = tests/unit/test_leader.c $(node_fixture)
tests_unit_test_mandate_SOURCES = tests/unit/test_mandate.c $(node_fixture)
tests_unit_test_copied_SOURCES = tests/unit/test_copied.c $(node_fixture)
tests_unit_test_lease_SOURCES = tests/unit/test_lease.c $(db_fixture)
tests_unit_test_resync_SOURCES = tests/unit/test_resync.c \
    tests/unit/fake_worker.c tests/unit/fake_worker.h
tests_unit_test_parcel_replicate_SOURCES = tests/unit/test_parcel_replicate.c \
    tests/unit/fake_worker.c tests/unit/fake_worker.h
tests_unit_test_page_compare_SOURCES = tests/unit/test_page_compare.c \
    cli/verify/page_compare.c cli/base/text.c
tests_unit_test_watch_SOURCES = tests/unit/test_watch.c \
    cli/base/authority.c cli/base/databases.c cli/base/fetch.c cli/base/files.c cli/status/large_text.c cli/base/login.c cli/base/route.c \
    cli/base/layout.c cli/base/local_socket.c \
    cli/status/snapshot.c cli/status/status_programs.c cli/base/text.c cli/base/trusted.c cli/status/watch_text.c

tests_unit_test_history_LDADD = cli/checker/libhistory.a $(LDADD)
tests_unit_test_history_random_LDADD = cli/checker/libhistory.a $(LDADD)
tests_unit_test_faults_LDFLAGS = $(AM_LDFLAGS) \
    $(wrap)malloc $(wrap)calloc $(wrap)realloc $(wrap)posix_fallocate \
    $(wrap)mmap $(wrap)mremap $(wrap)pwrite $(wrap)ftruncate $(wrap)fsync \
    $(wrap)fdatasync $(wrap)sync_file_range $(wrap)statvfs
tests_unit_test_index_LDADD = ext/libextension.a $(LDADD)
tests_unit_test_index_LDFLAGS = $(AM_LDFLAGS) $(wrap)sysconf
tests_unit_test_owner_of_LDFLAGS = $(AM_LDFLAGS) $(wrap)fopen $(wrap)fopen64
tests_unit_test_parcel_replicate_LDFLAGS = $(AM_LDFLAGS) $(wrap)fdatasync $(wrap)sync_file_range
tests_unit_test_tree_LDFLAGS = $(AM_LDFLAGS) $(wrap)name_list_add
tests_unit_test_trust_LDFLAGS = $(AM_LDFLAGS) $(wrap)fsync
tests_unit_test_archive_store_LDFLAGS = $(AM_LDFLAGS) \
    $(wrap)renameat2 $(wrap)link $(wrap)fchmod $(wrap)setmntent
tests_unit_test_store_LDFLAGS = $(AM_LDFLAGS) $(wrap)syscall $(wrap)pwrite
tests_unit_test_failover_LDADD = ext/libextension.a $(LDADD)
tests_unit_test_failover_LDFLAGS = $(AM_LDFLAGS) $(wrap)leader_link_members $(wrap)leader_link_connect \
    $(wrap)leader_link_lock $(wrap)leader_link_read $(wrap)leader_link_resync
tests_unit_test_members_LDFLAGS = $(AM_LDFLAGS) $(wrap)transport_connect
