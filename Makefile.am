# One Makefile for everything; see README.md and tests/README.md.

BASE_CPPFLAGS = -I$(top_srcdir) -D_GNU_SOURCE= -DXXH_INLINE_ALL
AM_CPPFLAGS = $(BASE_CPPFLAGS) -DFLOTILLA_VERSION=\"$(PACKAGE_VERSION)\" \
    -DFLOTILLA_DOCDIR=\"$(docdir)\" -DFLOTILLA_LIBEXECDIR=\"$(libexecdir)/flotilla\"
AM_CFLAGS = $(WARN_CFLAGS) $(SANITIZE_CFLAGS) $(RAFT_CFLAGS) $(UV_CFLAGS) \
    $(MHD_CFLAGS) $(JANSSON_CFLAGS) $(CONFIG_CFLAGS) $(CURL_CFLAGS) $(EXPAT_CFLAGS) \
    $(SQLITE_CFLAGS) $(XXHASH_CFLAGS) $(LZ4_CFLAGS) $(GNUTLS_CFLAGS) \
    $(SODIUM_CFLAGS) $(CMOCKA_CFLAGS)
AM_LDFLAGS = $(SANITIZE_CFLAGS)
ARFLAGS = cr

CORE_LIBS = core/libcore.a $(SQLITE_LIBS) $(XXHASH_LIBS) $(LZ4_LIBS) $(SODIUM_LIBS)
TRUST_LIBS = trust/libtrust.a $(GNUTLS_LIBS) $(SODIUM_LIBS)
# The daemon takes only url.o from the archive's library, and so needs neither libcurl nor expat.
HISTORY_LIBS = archive/libstore.a history/libtrack.a
ARCHIVE_LIBS = $(HISTORY_LIBS) $(CURL_LIBS) $(EXPAT_LIBS)
DAEMON_LIBS = daemon/libdaemon.a $(HISTORY_LIBS) $(TRUST_LIBS) $(RAFT_LIBS) $(UV_LIBS) $(MHD_LIBS) \
    $(JANSSON_LIBS) $(CONFIG_LIBS) $(CORE_LIBS) -lpthread
# Of every program that names no libraries of its own: the unit tests.
LDADD = $(DAEMON_LIBS) $(CMOCKA_LIBS) $(CURL_LIBS) $(EXPAT_LIBS)

bin_PROGRAMS = daemon/flotillad cli/flotilla
noinst_LIBRARIES = core/libcore.a trust/libtrust.a daemon/libdaemon.a ext/libextension.a \
    history/libtrack.a archive/libstore.a attack/history/libhistory.a

# ---- core: what extension, daemon and CLI share -----------------------------

core_libcore_a_SOURCES = \
    core/address.c core/address.h \
    core/buf.c core/buf.h \
    core/client.c core/client.h \
    core/clock.c core/clock.h \
    core/db_name.c core/db_name.h core/db_place.c core/db_place.h \
    core/dirfile.c core/dirfile.h \
    core/entry.c core/entry.h core/entry_impl.h \
    core/error.c core/error.h \
    core/fence.c core/fence.h \
    core/frames.c core/frames.h \
    core/handshake.c core/handshake.h \
    core/replica_xattr.c core/replica_xattr.h \
    core/moment.c core/moment.h core/moment_ask.c core/moment_ask.h \
    core/name_list.c core/name_list.h \
    core/newfile.c core/newfile.h \
    core/nodefile.c core/nodefile.h \
    core/pages.c core/pages.h \
    core/write_throttle.c core/write_throttle.h \
    core/parcel.c core/parcel.h \
    core/plain_text.c core/plain_text.h \
    core/position.c core/position.h \
    core/posfile.c core/posfile.h \
    core/process_state.c core/process_state.h \
    core/replica.c core/replica.h core/replica_impl.h \
    core/replica_access.c \
    core/replica_append.c core/replica_apply.c core/replica_attach.c \
    core/replica_seed.c \
    core/replica_checkpoint.c core/replica_make.c \
    core/commit_rules.c core/commit_rules.h core/wal_chain.c core/wal_chain.h \
    core/replica_client.c core/replica_collect.c core/replica_files.c \
    core/replica_guard.c core/replica_keep.c \
    core/replica_pending.c core/this_process.c core/this_process.h \
    core/replica_mend.c core/replica_open.c core/replica_remove.c \
    core/replica_own.c core/replica_restore.c core/replica_touched.c \
    core/replica_view.c \
    core/secure.c core/secure.h \
    core/sigbus.c core/sigbus.h \
    core/textfile.c core/textfile.h \
    core/tripwire.c core/tripwire.h \
    core/txn_builder.c core/txn_builder.h \
    core/wal.c core/wal.h \
    core/wire.c core/wire.h

# ---- trust: certificates, secrets and tokens ----------------------------------

trust_libtrust_a_SOURCES = \
    trust/bundle.c trust/bundle.h \
    trust/issue.c trust/issue.h \
    trust/pem.c trust/pem.h \
    trust/guest_keys.c trust/guest_keys.h \
    trust/secret.c trust/secret.h \
    trust/token.c trust/token.h

# ---- history: the files of the past, and a moment built from them -------------

history_libtrack_a_SOURCES = \
    history/draft.c history/draft.h \
    history/io.c history/io.h \
    history/ltx.c history/ltx.h \
    history/overview.c \
    history/replay.c history/replay.h \
    history/rewind.c history/rewind.h \
    history/segment.c history/segment.h \
    history/track.c history/track.h

# ---- archive: the history off the cluster, and the process that sends it ------

archive_libstore_a_SOURCES = \
    archive/feed.c archive/feed.h \
    archive/keys.c \
    archive/line.c archive/line.h \
    archive/retrieve.c archive/retrieve.h \
    archive/s3_answer.c archive/s3_answer.h \
    archive/s3_request.c archive/s3_request.h \
    archive/s3_signature.c archive/s3_signature.h \
    archive/store.h archive/store_directory.c archive/store_s3.c \
    archive/url.c archive/url.h

archiverdir = $(libexecdir)/flotilla
archiver_PROGRAMS = archive/flotilla-archiver
archive_flotilla_archiver_SOURCES = archive/main.c
archive_flotilla_archiver_LDADD = $(ARCHIVE_LIBS) $(CORE_LIBS) -lpthread

# ---- ext: the loadable extension --------------------------------------------
# A program to automake, a shared object to the linker: nothing but this file
# is wanted, so libtool is not. It links libc and LZ4; SQLite comes from the host
# program, through the pointers that it hands to the entry point, also for core/.

sqliteextdir = $(libdir)/sqlite3
sqliteext_PROGRAMS = ext/flotilla.so
extension_sources = \
    ext/wait_limit.c ext/wait_limit.h \
    ext/commit.c ext/sqlite_private.c \
    ext/create.c ext/create_adopt.c ext/create_lock.c ext/create_pages.c ext/create_wal.c \
    ext/flotilla.c ext/internal.h \
    ext/fork.c ext/host_sqlite.c ext/host_sqlite.h \
    ext/functions.c \
    ext/leader_link.c ext/leader_link.h ext/leader_link_connect.c ext/leader_link_impl.h \
    ext/index.c ext/index.h ext/group_commit.c \
    ext/file_mutex.c ext/join.c \
    ext/lock.c ext/lock_impl.h \
    ext/lock_attempt.c ext/lock_files.c ext/lock_read.c ext/lock_reserve.c \
    ext/checkpoint.c ext/checkpoint.h ext/fold.c \
    ext/options.c ext/pager.c \
    ext/registry.c \
    ext/replicated.c \
    ext/run.h ext/run_methods.c ext/run_rules.c ext/run_vfs.c \
    ext/failover.c ext/failover.h ext/failover_commit.c ext/failover_impl.h \
    ext/vfs.c \
    ext/vtab.c \
    ext/walfile.c
# npm/install.js compiles all of core/ and ext/ in the same way.
ext_flotilla_so_SOURCES = $(extension_sources) \
    $(core_libcore_a_SOURCES)
ext_flotilla_so_CPPFLAGS = $(AM_CPPFLAGS) \
    -include $(srcdir)/ext/host_sqlite.h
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

# ---- daemon -----------------------------------------------------------------

daemon_libdaemon_a_SOURCES = \
    daemon/base/channel.c daemon/base/channel.h \
    daemon/base/credentials.c daemon/base/credentials.h \
    daemon/base/descriptors.c daemon/base/descriptors.h \
    daemon/base/fair.c daemon/base/fair.h \
    daemon/base/link.c daemon/base/link.h daemon/base/log.c daemon/base/log.h \
    daemon/base/manual.c daemon/base/manual.h \
    daemon/base/owner.c daemon/base/owner.h \
    daemon/base/owner_of.c daemon/base/owner_of.h \
    daemon/base/node.c daemon/base/node.h \
    daemon/base/private_files.c daemon/base/private_files.h \
    daemon/base/events.c daemon/base/events.h \
    daemon/base/samples.c daemon/base/samples.h \
    daemon/base/settings.c daemon/base/settings.h daemon/base/settings_impl.h \
    daemon/base/settings_file.c daemon/base/settings_names.c \
    daemon/base/settings_print.c daemon/base/settings_reload.c \
    daemon/base/settings_values.c \
    daemon/base/status.c daemon/base/status.h \
    daemon/base/usable.c daemon/base/usable.h \
    daemon/base/user.c daemon/base/user.h \
    daemon/base/watchdog.c daemon/base/watchdog.h \
    daemon/base/worker.c daemon/base/worker.h \
    daemon/journal/begin.c daemon/journal/begin.h \
    daemon/journal/configuration.c daemon/journal/configuration.h \
    daemon/journal/format1.c daemon/journal/format1.h \
    daemon/journal/format1_bytes.c daemon/journal/format1_impl.h \
    daemon/journal/journal.c daemon/journal/journal.h \
    daemon/journal/journal_bytes.c daemon/journal/journal_bytes.h \
    daemon/journal/journal_impl.h daemon/journal/journal_load.c \
    daemon/raft/aio.c daemon/raft/aio.h \
    daemon/raft/backend.c daemon/raft/backend.h \
    daemon/raft/fatal.c daemon/raft/fatal.h \
    daemon/raft/guest_seal.c daemon/raft/guest_seal.h \
    daemon/raft/lineage.c daemon/raft/lineage.h \
    daemon/raft/messages.c daemon/raft/messages.h \
    daemon/raft/raft_guard.c daemon/raft/raft_guard.h \
    daemon/raft/raft_guard_append.c daemon/raft/raft_guard_found.c \
    daemon/raft/raft_guard_history.c daemon/raft/raft_guard_impl.h \
    daemon/raft/raft_guard_requests.c daemon/raft/raft_guard_send.c \
    daemon/raft/raft_guard_snapshot.c daemon/raft/raft_guard_terms.c \
    daemon/raft/store.c daemon/raft/store.h \
    daemon/raft/streams.c daemon/raft/streams.h \
    daemon/raft/streams_impl.h daemon/raft/streams_in.c \
    daemon/raft/tls.c daemon/raft/tls.h \
    daemon/raft/transport.c daemon/raft/transport.h \
    daemon/raft/transport_accept.c daemon/raft/transport_conn.c \
    daemon/raft/transport_connect.c daemon/raft/transport_impl.h \
    daemon/raft/transport_user.c \
    daemon/raft/transport_notes.c daemon/raft/transport_notes.h \
    daemon/members/read_index.c daemon/members/read_index.h \
    daemon/members/encryption.c daemon/members/encryption.h \
    daemon/members/bootstrap.c daemon/members/bootstrap.h \
    daemon/members/log_divergence.c daemon/members/log_divergence.h \
    daemon/members/discovery.c daemon/members/discovery.h \
    daemon/members/home.c daemon/members/home.h \
    daemon/members/identity.c daemon/members/identity.h \
    daemon/members/members.c daemon/members/members.h \
    daemon/members/peers.c daemon/members/peers.h \
    daemon/members/proposal.c daemon/members/proposal.h \
    daemon/members/voters.c daemon/members/voters.h \
    daemon/db/db_new_file.c \
    daemon/db/new_files.c daemon/db/new_files.h daemon/db/backup.c daemon/db/backup.h \
    daemon/db/catalog.c daemon/db/catalog.h daemon/db/catch_up.c daemon/db/catch_up.h \
    daemon/db/db_row.c daemon/db/db_sleep.c daemon/db/db_sleep.h \
    daemon/db/outcomes.c daemon/db/outcomes.h daemon/db/tree.c daemon/db/tree.h \
    daemon/db/db.c daemon/db/db.h daemon/db/log_reset.c daemon/db/db_ahead.c daemon/db/db_apply.c \
    daemon/db/seed.c daemon/db/db_copies.c daemon/db/db_copies.h \
    daemon/db/db_empty.c daemon/db/db_entry.c daemon/db/db_impl.h daemon/db/db_overwritten.c \
    daemon/db/db_owner.c daemon/db/db_owner.h daemon/db/db_remove.c daemon/db/db_restore.c daemon/db/db_missing.c \
    daemon/db/drop.c daemon/db/drop.h daemon/db/held_view.c daemon/db/held_view.h \
    daemon/db/folders.c daemon/db/folders.h \
    daemon/db/lockq.c daemon/db/lockq.h \
    daemon/db/parcels.c daemon/db/parcels.h \
    daemon/db/parcel_replicate.c daemon/db/parcel_replicate.h \
    daemon/db/parcel_replicate_impl.h daemon/db/parcel_send.c \
    daemon/db/resync.c daemon/db/resync.h daemon/db/resync_internal.h \
    daemon/db/resync_plan.c daemon/db/resync_records.c daemon/db/resync_source.c \
    daemon/db/scrub.c daemon/db/scrub.h daemon/db/upkeep.c daemon/db/upkeep.h \
    daemon/db/disk_space.c daemon/db/upkeep_impl.h daemon/db/compaction.c \
    daemon/db/checkpoint.c \
    daemon/history/archiver.c daemon/history/archiver.h \
    daemon/history/copier.c daemon/history/copier.h \
    daemon/history/history.c daemon/history/history.h \
    daemon/history/moments.c daemon/history/moments.h \
    daemon/history/recorder.c daemon/history/recorder.h daemon/history/recorder_impl.h \
    daemon/history/recorder_copy.c daemon/history/recorder_trim.c \
    daemon/leader/client_links.c daemon/leader/client_links.h \
    daemon/leader/inquiry.c daemon/leader/inquiry.h \
    daemon/leader/leader.c daemon/leader/leader.h daemon/leader/leader_impl.h \
    daemon/leader/leader_lock.c daemon/leader/leader_parcel.c \
    daemon/leader/leader_propose.c \
    daemon/leader/leader_read.c \
    daemon/leader/membership.c daemon/leader/membership.h \
    daemon/leader/membership_check.c daemon/leader/membership_impl.h \
    daemon/leader/moved.c daemon/leader/moved.h \
    daemon/kv/hrana.c daemon/kv/hrana.h daemon/kv/hrana_error.c daemon/kv/hrana_value.c \
    daemon/kv/kv_connection.c daemon/kv/kv_engine.c daemon/kv/kv_engine.h daemon/kv/kv_error.c \
    daemon/kv/kv.c daemon/kv/kv.h daemon/kv/kv_entry.c daemon/kv/kv_entry.h \
    daemon/kv/kv_glance.c daemon/kv/kv_guard.c daemon/kv/kv_guard.h \
    daemon/kv/kv_impl.h daemon/kv/kv_limits.c daemon/kv/kv_limits.h daemon/kv/kv_process.c \
    daemon/kv/kv_query.c daemon/kv/kv_query.h daemon/kv/kv_read.c \
    daemon/kv/kv_sql.c daemon/kv/kv_sql.h daemon/kv/kv_streams.c \
    daemon/kv/kv_table.c daemon/kv/kv_table.h \
    daemon/kv/kv_value.c daemon/kv/kv_value.h \
    daemon/kv/kv_wire.c daemon/kv/kv_wire.h \
    daemon/kv/kv_worker.c daemon/kv/kv_worker.h daemon/kv/kv_worker_impl.h \
    daemon/kv/kv_worker_slots.c daemon/kv/kv_worker_sql.c daemon/kv/kv_worker_table.c \
    daemon/kv/kv_write.c \
    daemon/writers/activity.c daemon/writers/activity.h \
    daemon/writers/commit.c daemon/writers/commit_hold.c daemon/writers/commit_parcel.c \
    daemon/writers/lease.c daemon/writers/lease.h daemon/writers/lease_impl.h \
    daemon/writers/lease_renew.c daemon/writers/loan.c \
    daemon/writers/turn.c daemon/writers/turn.h \
    daemon/clients/db_status.c daemon/clients/db_status.h \
    daemon/clients/drain.c daemon/clients/drain.h \
    daemon/clients/node_status.c daemon/clients/node_status.h \
    daemon/clients/session.c daemon/clients/session.h \
    daemon/clients/session_access.c \
    daemon/clients/session_drain.c daemon/clients/session_impl.h \
    daemon/clients/session_checkpoint.c \
    daemon/clients/session_moment.c daemon/clients/session_ops.c \
    daemon/clients/session_remove.c daemon/clients/session_tables.c \
    daemon/http/access.c daemon/http/access.h \
    daemon/http/arrivals.c daemon/http/arrivals.h \
    daemon/http/http.c daemon/http/http.h daemon/http/http_backup.c \
    daemon/http/http_archive.c daemon/http/http_databases.c daemon/http/http_history.c \
    daemon/http/relay.h daemon/http/relay_in.c daemon/http/relay_out.c \
    daemon/http/http_drop.c daemon/http/http_kv.c daemon/http/http_members.c \
    daemon/http/http_page.c daemon/http/http_resync.c daemon/http/http_sql.c \
    daemon/http/http_routes.c daemon/http/http_routes.h \
    daemon/http/commands.c daemon/http/commands.h \
    daemon/http/server.c daemon/http/server.h \
    daemon/http/status_checks.c \
    daemon/http/status_json.c daemon/http/status_json.h \
    daemon/http/status_metrics.c \
    daemon/http/verdict.c daemon/http/verdict.h \
    daemon/fsm.c daemon/fsm.h daemon/hooks.c daemon/host.c daemon/host.h \
    daemon/recover.c daemon/recover.h

# The extension, too: the key-value worker is this program, started by itself.
ext_libextension_a_SOURCES = $(extension_sources)
daemon_flotillad_SOURCES = daemon/main.c
daemon_flotillad_LDADD = ext/libextension.a $(DAEMON_LIBS)

# The table of the key-value API, as a string for daemon/kv/kv_table.c.
daemon/kv/kv_schema.h: $(srcdir)/sql/kv.sql
	@mkdir -p daemon/kv
	$(AM_V_GEN)sed -e 's/[\\"]/\\&/g' -e 's/^/"/' -e 's/$$/\\n"/' \
	    $(srcdir)/sql/kv.sql > $@.tmp && mv $@.tmp $@
daemon/kv/kv_table.$(OBJEXT): daemon/kv/kv_schema.h
sqldir = $(pkgdatadir)
dist_sql_DATA = sql/kv.sql

# The page for browsers, as strings for daemon/http/http_page.c: page_html and so on.
web_files = web/page.html web/page.css web/page.js web/page.svg
daemon/http/page_files.h: $(web_files)
	@mkdir -p daemon/http
	$(AM_V_GEN)for type in html css js svg; do \
	    echo "static const char page_$$type[] =" && \
	    sed -e 's/[\\"?]/\\&/g' -e 's/^/"/' -e 's/$$/\\n"/' $(srcdir)/web/page.$$type && \
	    echo ';' || exit; \
	done > $@.tmp && mv $@.tmp $@
daemon/http/http_page.$(OBJEXT): daemon/http/page_files.h

BUILT_SOURCES = daemon/kv/kv_schema.h daemon/http/page_files.h

# ---- attack: load and faults, and the judge of what the clients saw -----------

attack_sources = \
    attack/cmd_chaos.c attack/cmd_load.c \
    attack/fault.c attack/fault.h attack/fault_node.c \
    attack/load.c attack/load.h \
    attack/load_args.c attack/load_args.h \
    attack/load_client.c attack/load_http.c attack/load_plan.c \
    attack/load_report.c attack/load_sql.c attack/load_verdict.c

attack_history_libhistory_a_SOURCES = \
    attack/history/bank.c \
    attack/history/check.c attack/history/check.h \
    attack/history/convergence.c \
    attack/history/counter.c \
    attack/history/graph.c attack/history/graph.h \
    attack/history/history.c attack/history/history.h \
    attack/history/list_append.c attack/history/list_append_impl.h \
    attack/history/list_append_cycles.c \
    attack/history/list_append_depend.c \
    attack/history/list_append_versions.c \
    attack/history/mem.c attack/history/mem.h \
    attack/history/register.c \
    attack/history/replay.c \
    attack/history/set.c

# Stands between the nodes of a cluster that is to be cut apart.
proxydir = $(libexecdir)/flotilla
proxy_PROGRAMS = attack/proxy/flotilla-faultproxy
attack_proxy_flotilla_faultproxy_SOURCES = \
    attack/proxy/faultproxy.c attack/proxy/faultproxy.h \
    attack/proxy/commands.c attack/proxy/connect.c attack/proxy/flow.c
attack_proxy_flotilla_faultproxy_LDADD = $(UV_LIBS) $(JANSSON_LIBS)

# ---- runner: flotilla run -----------------------------------------------------

file_op_sources = runner/file_op.c runner/file_op.h runner/file_op_spawn.c
runner_sources = $(file_op_sources) runner/paths.c \
    runner/agent.c runner/agent.h runner/agent_move.c runner/agent_node.c \
    runner/advice.c runner/advice.h runner/first.c runner/first.h \
    runner/request.c runner/request.h \
    runner/call.c runner/call.h runner/checkpoint.c runner/checkpoint.h \
    runner/cmd_run.c runner/files.c \
    runner/filter.c runner/filter.h \
    runner/keeper.c runner/keeper.h runner/names.c runner/origin.c runner/origin.h runner/run.h \
    runner/session.c runner/session.h runner/supervisor.c runner/where_leads.c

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
runner_libpreload_a_SOURCES = $(file_op_sources) core/db_name.c core/db_place.c core/plain_text.c \
    core/posfile.c core/wal.c
runner_libpreload_a_CFLAGS = $(WARN_CFLAGS) $(XXHASH_CFLAGS) -fPIC -ffunction-sections -Wp,-U_FORTIFY_SOURCE

# ---- cli --------------------------------------------------------------------

cli_flotilla_CPPFLAGS = $(AM_CPPFLAGS) -DFLOTILLA_EXTDIR=\"$(sqliteextdir)\" $(EDIT_CPPFLAGS)
cli_flotilla_SOURCES = $(attack_sources) $(runner_sources) \
    cli/archive_reader.c cli/archive_reader.h \
    cli/args.c cli/cli.h \
    cli/authority.c cli/authority.h \
    cli/backup_mode.c cli/backup_mode.h \
    cli/check.c cli/check.h \
    cli/cmd_backup.c \
    cli/cmd_cert.c \
    cli/cmd_drain.c \
    cli/cmd_create.c \
    cli/cmd_drop.c \
    cli/csv.c cli/csv.h \
    cli/databases.c cli/databases.h \
    cli/backup_copy.c cli/backup_copy.h \
    cli/cmd_cluster_start.c \
    cli/cmd_cluster_stop.c \
    cli/cmd_member.c \
    cli/cmd_import.c \
    cli/cmd_history.c cli/history.h cli/history_archive.c \
    cli/cmd_restore.c cli/restore.h cli/restore_archive.c cli/restore_lost.c \
    cli/cmd_resync.c \
    cli/cmd_sql.c \
    cli/cmd_status.c \
    cli/cmd_sync_status.c \
    cli/cmd_token.c \
    cli/cmd_verify.c \
    cli/cmd_watch.c \
    cli/fetch.c cli/fetch.h \
    cli/files.c cli/files.h \
    cli/import_copy.c cli/import_node.c cli/import_run.c \
    cli/import_show.c cli/import_source.c cli/import.h \
    cli/large_text.c cli/large_text.h \
    cli/layout.c cli/layout.h \
    cli/leader.c cli/leader.h \
    cli/login.c cli/login.h \
    cli/main.c \
    cli/own_node.c cli/own_node.h \
    cli/page_compare.c cli/page_compare.h \
    cli/page_stream.c cli/page_stream.h \
    cli/process.c cli/process.h \
    cli/progress.c cli/progress.h \
    cli/proxy.c cli/proxy.h \
    cli/resync_from.c \
    cli/snapshot.c cli/snapshot.h \
    cli/sql.h cli/sql_ask.c cli/sql_command.c cli/sql_complete.c cli/sql_file.c cli/sql_history.c \
    cli/sql_import.c cli/sql_input.c cli/sql_line.c cli/sql_prompt.c cli/sql_schema.c \
    cli/sql_split.c cli/sql_text.c cli/sql_transaction.c \
    cli/status_databases.c cli/status_databases.h \
    cli/start_directories.c cli/start_report.c cli/start.h \
    cli/targets.c cli/targets.h \
    cli/text.c \
    cli/trusted.c cli/trusted.h \
    cli/undecided.c cli/undecided.h \
    cli/verdicts.c cli/verdicts.h \
    cli/integrity.c cli/integrity.h cli/verify_integrity.c cli/verify_integrity.h \
    cli/verify_nodes.c cli/verify_nodes.h \
    cli/warnings.c cli/warnings.h \
    cli/watch_text.c cli/watch_text.h
cli_flotilla_LDADD = attack/history/libhistory.a $(TRUST_LIBS) $(ARCHIVE_LIBS) $(JANSSON_LIBS) \
    $(CONFIG_LIBS) $(CORE_LIBS) $(EDIT_LIBS) -lpthread

# ---- bench: the client of bench/run and bench/peers/run -----------------------

noinst_PROGRAMS = bench/peers/client
bench_peers_client_SOURCES = \
    bench/harness.c bench/harness.h \
    bench/peers/client.c bench/peers/client.h \
    bench/peers/client_demo.c \
    bench/peers/client_disk.c \
    bench/peers/client_dqlite.c \
    bench/peers/client_http.c bench/peers/client_http.h \
    bench/peers/client_libsql.c \
    bench/peers/client_rqlite.c \
    bench/peers/client_sqlite.c \
    bench/peers/client_tcp.c
bench_peers_client_CPPFLAGS = $(AM_CPPFLAGS)
bench_peers_client_LDADD = $(CURL_LIBS) $(CORE_LIBS)
if HAVE_NGHTTP2
bench_peers_client_SOURCES += \
    bench/peers/client_etcd.c \
    bench/peers/client_grpc.c bench/peers/client_grpc.h
bench_peers_client_CPPFLAGS += -DHAVE_NGHTTP2 $(NGHTTP2_CFLAGS)
bench_peers_client_LDADD += $(NGHTTP2_LIBS)
endif

BENCH_PEERS = \
    bench/peers/dqlite.py \
    bench/peers/etcd.py \
    bench/peers/figures.py \
    bench/peers/flotilla.py \
    bench/peers/godqlite.py \
    bench/peers/machine.py \
    bench/peers/peer.py \
    bench/peers/results.py \
    bench/peers/rqlite.py \
    bench/peers/sqlite.py \
    bench/peers/svg.py \
    bench/peers/table.py \
    bench/peers/work.py

BENCH_LARGE = \
    bench/large/client.py \
    bench/large/cluster.py \
    bench/large/data.py \
    bench/large/insert.py \
    bench/large/memory.py \
    bench/large/others.py \
    bench/large/report.py \
    bench/large/room.py \
    bench/large/rounds.py \
    bench/large/run \
    bench/large/statements.py

# A peer's server; only where its library is, and nothing else needs it.
if HAVE_DQLITE
noinst_PROGRAMS += bench/peers/dqlite-node
bench_peers_dqlite_node_SOURCES = bench/peers/dqlite_node.c
bench_peers_dqlite_node_CFLAGS = $(AM_CFLAGS) $(DQLITE_CFLAGS)
bench_peers_dqlite_node_LDADD = $(DQLITE_LIBS)
endif

# ---- documentation and service ----------------------------------------------

dist_man_MANS = doc/flotilla.1 doc/flotillad.8
dist_doc_DATA = LICENSE doc/attack.md doc/backup.md doc/databases.md doc/design.md doc/key-value.md doc/libraft.md \
    doc/operations.md doc/performance.md doc/protocol.md doc/roadmap.md doc/security.md doc/sql.md \
    doc/clients.md doc/glossary.md doc/http-sql.md doc/programs.md doc/prompt.md doc/troubleshooting.md \
    doc/flotillad.conf doc/flotilla-run.service doc/containers.md doc/files.md doc/frameworks.md doc/kubernetes.yaml
imagesdir = $(docdir)/images
dist_images_DATA = doc/images/peers.svg doc/images/watch.svg
systemdunitdir = $(prefix)/lib/systemd/system
dist_systemdunit_DATA = doc/flotillad.service
bashcompletiondir = $(datadir)/bash-completion/completions
dist_bashcompletion_DATA = cli/completions/flotilla cli/completions/flotillad

# ---- tests ------------------------------------------------------------------

UNIT_TESTS = \
    tests/unit/test_faults \
    tests/unit/test_activity \
    tests/unit/test_arrivals \
    tests/unit/test_replica \
    tests/unit/test_ext \
    tests/unit/test_ext_commit \
    tests/unit/test_ext_daemon \
    tests/unit/test_ext_first \
    tests/unit/test_ext_loading \
    tests/unit/test_ext_pragmas \
    tests/unit/test_ext_waiting \
    tests/unit/test_resync \
    tests/unit/test_seed \
    tests/unit/test_db \
    tests/unit/test_db_closed \
    tests/unit/test_db_files \
    tests/unit/test_db_owner \
    tests/unit/test_db_parts \
    tests/unit/test_db_ring \
    tests/unit/test_checks \
    tests/unit/test_commands \
    tests/unit/test_copies \
    tests/unit/test_events \
    tests/unit/test_verdict \
    tests/unit/test_drain \
    tests/unit/test_entry \
    tests/unit/test_fair \
    tests/unit/test_feed \
    tests/unit/test_fence \
    tests/unit/test_format1 \
    tests/unit/test_leader_link \
    tests/unit/test_history \
    tests/unit/test_history_random \
    tests/unit/test_http \
    tests/unit/test_journal \
    tests/unit/test_keep \
    tests/unit/test_kv \
    tests/unit/test_commit_rules \
    tests/unit/test_leader \
    tests/unit/test_lease \
    tests/unit/test_link \
    tests/unit/test_lockq \
    tests/unit/test_replica_xattr \
    tests/unit/test_members \
    tests/unit/test_messages \
    tests/unit/test_newfile \
    tests/unit/test_nodefile \
    tests/unit/test_owner_of \
    tests/unit/test_page_compare \
    tests/unit/test_parcel \
    tests/unit/test_plain_text \
    tests/unit/test_touched \
    tests/unit/test_proposal \
    tests/unit/test_raft_guard \
    tests/unit/test_rewind \
    tests/unit/test_samples \
    tests/unit/test_secure \
    tests/unit/test_settings \
    tests/unit/test_parcel_replicate \
    tests/unit/test_failover \
    tests/unit/test_store \
    tests/unit/test_transport \
    tests/unit/test_trust \
    tests/unit/test_user \
    tests/unit/test_wal \
    tests/unit/test_watch \
    tests/unit/test_watchdog \
    tests/unit/test_wire \
    tests/unit/test_worker \
    $(FUZZ_TARGETS)

# Without libFuzzer: each target runs the files of its corpus. See tests/fuzz.
FUZZ_TARGETS = \
    tests/fuzz/fuzz_access \
    tests/fuzz/fuzz_csv \
    tests/fuzz/fuzz_entry \
    tests/fuzz/fuzz_handshake \
    tests/fuzz/fuzz_history \
    tests/fuzz/fuzz_http \
    tests/fuzz/fuzz_journal \
    tests/fuzz/fuzz_kv \
    tests/fuzz/fuzz_manifest \
    tests/fuzz/fuzz_message \
    tests/fuzz/fuzz_parcel \
    tests/fuzz/fuzz_posfile \
    tests/fuzz/fuzz_secure \
    tests/fuzz/fuzz_session \
    tests/fuzz/fuzz_name \
    tests/fuzz/fuzz_settings \
    tests/fuzz/fuzz_wal \
    tests/fuzz/fuzz_wire

REPLAY = tests/fuzz/replay.c tests/fuzz/fuzz.h
FUZZ_FIXTURE = tests/fuzz/fixture.c tests/fuzz/fixture.h
tests_fuzz_fuzz_access_SOURCES = tests/fuzz/fuzz_access.c $(REPLAY)
tests_fuzz_fuzz_csv_SOURCES = tests/fuzz/fuzz_csv.c cli/csv.c $(REPLAY)
tests_fuzz_fuzz_entry_SOURCES = tests/fuzz/fuzz_entry.c $(REPLAY)
tests_fuzz_fuzz_handshake_SOURCES = tests/fuzz/fuzz_handshake.c $(REPLAY)
tests_fuzz_fuzz_history_SOURCES = tests/fuzz/fuzz_history.c $(REPLAY)
tests_fuzz_fuzz_http_SOURCES = tests/fuzz/fuzz_http.c tests/unit/http_doubles.h $(REPLAY)
tests_fuzz_fuzz_kv_SOURCES = tests/fuzz/fuzz_kv.c $(REPLAY)
tests_fuzz_fuzz_journal_SOURCES = tests/fuzz/fuzz_journal.c $(REPLAY)
tests_fuzz_fuzz_message_SOURCES = tests/fuzz/fuzz_message.c $(REPLAY)
tests_fuzz_fuzz_manifest_SOURCES = tests/fuzz/fuzz_manifest.c $(REPLAY)
tests_fuzz_fuzz_parcel_SOURCES = tests/fuzz/fuzz_parcel.c $(REPLAY) \
    $(FUZZ_FIXTURE)
tests_fuzz_fuzz_posfile_SOURCES = tests/fuzz/fuzz_posfile.c $(REPLAY) \
    $(FUZZ_FIXTURE)
tests_fuzz_fuzz_secure_SOURCES = tests/fuzz/fuzz_secure.c $(REPLAY)
tests_fuzz_fuzz_session_SOURCES = tests/fuzz/fuzz_session.c $(REPLAY)
tests_fuzz_fuzz_name_SOURCES = tests/fuzz/fuzz_name.c $(REPLAY)
tests_fuzz_fuzz_settings_SOURCES = tests/fuzz/fuzz_settings.c $(REPLAY)
tests_fuzz_fuzz_wal_SOURCES = tests/fuzz/fuzz_wal.c $(REPLAY) $(FUZZ_FIXTURE)
tests_fuzz_fuzz_wire_SOURCES = tests/fuzz/fuzz_wire.c $(REPLAY)

check_PROGRAMS = $(UNIT_TESTS) $(CRASH_TESTS) \
    tests/cluster/next/flotillad tests/cluster/later/flotillad \
    tests/cluster/guest tests/cluster/one_cache tests/cluster/syncspy.so \
    tests/cluster/program-shared tests/cluster/program-bundled tests/cluster/program-static

# For test_upgrade.py: a node of the next release, which still speaks this one's
# protocol, and one of a release that does not any more. Compiled anew is what
# reads a version; all of that has to be here, or it comes from the libraries.
upgrade_sources = daemon/main.c daemon/hooks.c \
    core/entry.c core/handshake.c core/wire.c \
    daemon/clients/node_status.c daemon/members/voters.c \
    daemon/raft/transport_accept.c daemon/raft/transport_connect.c \
    ext/functions.c ext/leader_link_connect.c
tests_cluster_next_flotillad_SOURCES = $(upgrade_sources)
tests_cluster_next_flotillad_CPPFLAGS = $(BASE_CPPFLAGS) \
    -DFLOTILLA_VERSION=\"next\" -DWIRE_VERSION=6 -DENTRY_FORMAT=5
tests_cluster_next_flotillad_LDADD = ext/libextension.a $(DAEMON_LIBS)
tests_cluster_later_flotillad_SOURCES = $(upgrade_sources)
tests_cluster_later_flotillad_CPPFLAGS = $(BASE_CPPFLAGS) \
    -DFLOTILLA_VERSION=\"later\" -DWIRE_VERSION=6 -DWIRE_OLDEST=6 \
    -DENTRY_FORMAT=5
tests_cluster_later_flotillad_LDADD = ext/libextension.a $(DAEMON_LIBS)

# A client that stands in for its node, for test_guest.py.
tests_cluster_guest_SOURCES = tests/cluster/guest.c \
    core/frames.c core/frames.h ext/leader_link.c ext/leader_link.h ext/leader_link_connect.c ext/leader_link_impl.h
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

tests_cluster_syncspy_so_SOURCES = tests/cluster/syncspy.c
tests_cluster_syncspy_so_CFLAGS = $(WARN_CFLAGS) -fPIC
tests_cluster_syncspy_so_LDFLAGS = -shared
tests_cluster_syncspy_so_LDADD = -ldl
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
    core/frames.c ext/leader_link.c ext/leader_link_connect.c
tests_unit_test_journal_SOURCES = tests/unit/test_journal.c \
    tests/unit/journal_model.c tests/unit/journal_model.h
past_model = tests/unit/past_model.c tests/unit/past_model.h
tests_unit_test_feed_SOURCES = tests/unit/test_feed.c $(past_model)
tests_unit_test_rewind_SOURCES = tests/unit/test_rewind.c $(past_model)
node_fixture = tests/unit/node_fixture.c tests/unit/node_fixture.h \
    tests/unit/fake_worker.c tests/unit/fake_worker.h
db_fixture = tests/unit/commits.c tests/unit/commits.h $(node_fixture)
tests_unit_test_db_SOURCES = tests/unit/test_db.c $(db_fixture)
tests_unit_test_db_closed_SOURCES = tests/unit/test_db_closed.c $(db_fixture)
tests_unit_test_db_files_SOURCES = tests/unit/test_db_files.c $(db_fixture)
tests_unit_test_db_parts_SOURCES = tests/unit/test_db_parts.c $(db_fixture)
tests_unit_test_db_ring_SOURCES = tests/unit/test_db_ring.c $(db_fixture)
tests_unit_test_leader_SOURCES = tests/unit/test_leader.c $(node_fixture)
tests_unit_test_lease_SOURCES = tests/unit/test_lease.c $(db_fixture)
tests_unit_test_resync_SOURCES = tests/unit/test_resync.c \
    tests/unit/fake_worker.c tests/unit/fake_worker.h
tests_unit_test_parcel_replicate_SOURCES = tests/unit/test_parcel_replicate.c \
    tests/unit/fake_worker.c tests/unit/fake_worker.h
tests_unit_test_page_compare_SOURCES = tests/unit/test_page_compare.c \
    cli/page_compare.c cli/text.c
tests_unit_test_watch_SOURCES = tests/unit/test_watch.c \
    cli/authority.c cli/databases.c cli/fetch.c cli/files.c cli/large_text.c cli/login.c \
    cli/snapshot.c cli/text.c cli/trusted.c cli/watch_text.c

tests_unit_test_history_LDADD = attack/history/libhistory.a $(LDADD)
tests_unit_test_history_random_LDADD = attack/history/libhistory.a $(LDADD)
wrap = -Wl,--wrap=
tests_unit_test_faults_LDFLAGS = $(AM_LDFLAGS) \
    $(wrap)malloc $(wrap)calloc $(wrap)realloc $(wrap)posix_fallocate \
    $(wrap)mmap $(wrap)mremap $(wrap)pwrite $(wrap)ftruncate $(wrap)fsync \
    $(wrap)fdatasync $(wrap)sync_file_range $(wrap)statvfs
tests_unit_test_owner_of_LDFLAGS = $(AM_LDFLAGS) $(wrap)fopen $(wrap)fopen64
tests_unit_test_parcel_replicate_LDFLAGS = $(AM_LDFLAGS) $(wrap)fdatasync $(wrap)sync_file_range
tests_unit_test_trust_LDFLAGS = $(AM_LDFLAGS) $(wrap)fsync
tests_unit_test_store_LDFLAGS = $(AM_LDFLAGS) $(wrap)syscall $(wrap)pwrite
tests_unit_test_failover_LDADD = ext/libextension.a $(LDADD)
tests_unit_test_failover_LDFLAGS = $(AM_LDFLAGS) $(wrap)leader_link_members $(wrap)leader_link_connect \
    $(wrap)leader_link_lock $(wrap)leader_link_read $(wrap)leader_link_resync

# A crash at every write: see tests/crash/README.md. What the linker wraps are
# the steps of tests/crash/faultfs.h.
tests_crash_test_crash_SOURCES = tests/crash/test_crash.c \
    tests/crash/faultfs.c tests/crash/faultfs.h \
    tests/crash/powerloss.c tests/crash/powerloss.h
tests_crash_test_crash_LDFLAGS = $(AM_LDFLAGS) \
    $(wrap)posfile_store $(wrap)posfile_set_boot $(wrap)posfile_hashes \
    $(wrap)page_hash $(wrap)wal_index_store $(wrap)wal_region_append \
    $(wrap)wal_region_clean $(wrap)wal_index_set_backfill \
    $(wrap)wal_index_set_mark $(wrap)replica_mend $(wrap)posfile_write_again $(wrap)pwrite \
    $(wrap)ftruncate $(wrap)unlink $(wrap)posix_fallocate $(wrap)fsync

# And of raft's journal.
tests_crash_test_journal_crash_SOURCES = tests/crash/test_journal_crash.c \
    tests/unit/journal_model.c tests/unit/journal_model.h
tests_crash_test_journal_crash_LDFLAGS = $(AM_LDFLAGS) $(wrap)pwrite $(wrap)openat \
    $(wrap)renameat $(wrap)unlinkat $(wrap)fsync

# And of the history and an archive.
tests_crash_test_history_crash_SOURCES = tests/crash/test_history_crash.c $(past_model)
tests_crash_test_history_crash_LDFLAGS = $(AM_LDFLAGS) $(wrap)pwrite $(wrap)fsync $(wrap)rename \
    $(wrap)link $(wrap)unlink

# ---- simulation: whole clusters in one thread ---------------------------------
# Built by "make check-sim" only. The calls named here go to files in tests/sim.

EXTRA_PROGRAMS = tests/sim/sim
tests_sim_sim_SOURCES = \
    tests/sim/ambush.c tests/sim/app.h tests/sim/check.c tests/sim/client.c \
    tests/sim/cluster.c tests/sim/figure8.c tests/sim/guest.c tests/sim/main.c \
    tests/sim/net.c tests/sim/os.c tests/sim/plan.c tests/sim/raft.c \
    tests/sim/sched.c tests/sim/sim.h tests/sim/trail.c tests/sim/uv.c \
    tests/sim/vfs.c tests/sim/worker.c tests/sim/write.c \
    $(extension_sources)
SIM_WRAP = open close socket connect send recv poll nanosleep usleep \
    clock_gettime getrandom fsync unlink stat statvfs _exit baton_wait \
    activity_look fsm_init lockq_release session_permits frames_send frames_next \
    replica_open_away replica_open_beside replica_publish_pending replica_close_guarded \
    openat pwrite journal_begin store_append store_put_snapshot store_truncate
tests_sim_sim_LDFLAGS = $(AM_LDFLAGS) $(SIM_WRAP:%=-Wl,--wrap=%)
tests_sim_sim_LDADD = $(DAEMON_LIBS)

CLEANFILES = $(EXTRA_PROGRAMS) daemon/kv/kv_schema.h daemon/http/page_files.h
SEEDS = 40
check-sim: tests/sim/sim$(EXEEXT)
	tests/sim/sim --figure8
	tests/sim/sim --seeds $(SEEDS)
.PHONY: check-sim

CRASH_TESTS = tests/crash/test_crash tests/crash/test_journal_crash tests/crash/test_history_crash
PACKAGE_TESTS = tests/package/test_package.py tests/package/test_container.py

# ./check runs these as users build Flotilla: they promise a time, an amount of memory or
# of traffic, or take several times as long under the sanitizers. The longest first.
PLAIN_CLI_TESTS = tests/cli/test_load.py tests/cli/test_peers.py \
    tests/cli/test_large.py
PLAIN_CLUSTER_TESTS = \
    tests/cluster/test_release.py \
    tests/cluster/test_swap.py \
    tests/cluster/test_partition.py \
    tests/cluster/test_run_calls.py \
    tests/cluster/test_checkpoint.py \
    tests/cluster/test_run_others.py \
    tests/cluster/test_run_faults.py \
    tests/cluster/test_tenants.py \
    tests/cluster/test_run.py \
    tests/cluster/test_backup.py \
    tests/cluster/test_file_ops.py \
    tests/cluster/test_file_ops_random.py \
    tests/cluster/test_builds.py \
    tests/cluster/test_import.py \
    tests/cluster/test_promises.py \
    tests/cluster/test_scrub.py \
    tests/cluster/test_restored.py \
    tests/cluster/test_resync.py \
    tests/cluster/test_zero_downtime.py \
    tests/cluster/test_limits.py \
    tests/cluster/test_libsql.py \
    tests/cluster/test_drain.py \
    tests/cluster/test_failover.py \
    tests/cluster/test_replaced_released.py \
    tests/cluster/test_verify.py \
    tests/cluster/test_start.py \
    tests/cluster/test_disk_full.py \
    tests/cluster/test_setlk.py \
    tests/cluster/test_golden.py \
    tests/cluster/test_powerloss.py \
    tests/cluster/test_killloop.py \
    tests/cluster/test_long_transactions.py \
    tests/cluster/test_replication.py \
    tests/cluster/test_changed_offline.py \
    tests/cluster/test_stopped.py \
    tests/cluster/test_watchdog.py \
    tests/cluster/test_sync.py
# And these under the sanitizers.
OTHER_CLUSTER_TESTS = \
    tests/cluster/test_membership.py \
    tests/cluster/test_orders.py \
    tests/cluster/test_guest.py \
    tests/cluster/test_lifecycle.py \
    tests/cluster/test_archive.py \
    tests/cluster/test_rewind.py \
    tests/cluster/test_kv.py \
    tests/cluster/test_hrana.py \
    tests/cluster/test_sql.py \
    tests/cluster/test_prompt.py \
    tests/cluster/test_roles.py \
    tests/cluster/test_group.py \
    tests/cluster/test_pipeline.py \
    tests/cluster/test_adopt.py \
    tests/cluster/test_any_name.py \
    tests/cluster/test_similar_names.py \
    tests/cluster/test_integrity.py \
    tests/cluster/test_many.py \
    tests/cluster/test_closed.py \
    tests/cluster/test_clients.py \
    tests/cluster/test_corruption.py \
    tests/cluster/test_connections.py \
    tests/cluster/test_overwritten.py tests/cluster/test_replaced.py tests/cluster/test_deleted.py \
    tests/cluster/test_replaced_closed.py tests/cluster/test_replaced_run.py \
    tests/cluster/test_users.py \
    tests/cluster/test_upgrade.py \
    tests/cluster/test_home.py \
    tests/cluster/test_names.py \
    tests/cluster/test_first.py \
    tests/cluster/test_hosts.py \
    tests/cluster/test_drop.py \
    tests/cluster/test_parcels.py \
    tests/cluster/test_page.py \
    tests/cluster/test_verdict.py \
    tests/cluster/test_events.py \
    tests/cluster/test_garbage.py \
    tests/cluster/test_quiet.py \
    tests/cluster/test_security.py \
    tests/cluster/test_settings.py \
    tests/cluster/test_strangers.py \
    tests/cluster/test_terminal.py \
    tests/cluster/test_refusals.py \
    tests/cluster/test_command_trust.py \
    tests/cluster/test_commands.py \
    tests/cluster/test_compatible.py \
    tests/cluster/test_startup.py
CLUSTER_TESTS = $(PLAIN_CLUSTER_TESTS) $(OTHER_CLUSTER_TESTS)

# make check: what needs no cluster. The other rungs of tests/README.md have
# targets of their own; ./check runs all.
# What takes longest comes first, beside the others.
OTHER_TESTS = tests/cli/test_cli.py tests/cli/test_npm.py $(UNIT_TESTS) \
    tests/cli/test_compare.py tests/cli/test_watch.py tests/mutants/test_patches.py \
    tests/package/test_completion.py tests/cli/test_manual.py
TESTS = $(CRASH_TESTS) $(PLAIN_CLI_TESTS) $(OTHER_TESTS)

check-crash:
	$(MAKE) $(AM_MAKEFLAGS) check TESTS='$(CRASH_TESTS)' CRASH_EVERY=1
check-cluster:
	$(MAKE) $(AM_MAKEFLAGS) check TESTS='$(CLUSTER_TESTS)'
.PHONY: check-crash check-cluster

# Chaos: S seconds of faults on N nodes; soak: H hours of it in rounds; mutants:
# planted bugs, each of which a test must catch. See their README.md.
S = 60
N = 3
H = 1
CHAOS = TEST_BUILDDIR='$(abs_top_builddir)' TEST_SRCDIR='$(abs_top_srcdir)' \
    TEST_PRELOAD='$(SANITIZE_PRELOAD)' PYTHONDONTWRITEBYTECODE=1 $(PYTHON3)
CHAOS_NEEDS = all

check-chaos: $(CHAOS_NEEDS)
	$(CHAOS) $(srcdir)/tests/chaos/chaos.py --seconds '$(S)' --nodes '$(N)' \
	    $(if $(SEED),--seed '$(SEED)')
soak: $(CHAOS_NEEDS)
	$(CHAOS) $(srcdir)/tests/chaos/soak.py --hours '$(H)' --nodes '$(N)' \
	    $(if $(SEED),--seed '$(SEED)')
mutants:
	$(CHAOS) $(srcdir)/tests/mutants/run.py

# SQLite's own tests, SCRIPTS="trans attach*" or sample or nearly all: tests/sqlite/README.md.
WORKERS = 2
check-sqlite: all
	$(srcdir)/tests/sqlite/build sqlite-build
	$(CHAOS) $(srcdir)/tests/sqlite/run.py --workers '$(WORKERS)' \
	    sqlite-build $(SCRIPTS:%='%')
# Django's and peewee's, SUITES="peewee schema" or all: tests/frameworks/README.md.
check-frameworks: all
	$(srcdir)/tests/frameworks/fetch frameworks-build
	$(CHAOS) $(srcdir)/tests/frameworks/run.py frameworks-build $(SUITES)
# Others' programs under flotilla run, ONLY="go n8n" or all: tests/programs/README.md.
check-programs: all
	$(srcdir)/tests/programs/fetch programs-build $(ONLY)
	$(CHAOS) $(srcdir)/tests/programs/run.py programs-build $(ONLY)
# The examples of doc/frameworks.md, ONLY="django go" or all: tests/recipes/README.md.
check-recipes: all
	$(srcdir)/tests/recipes/fetch recipes-build
	$(CHAOS) $(srcdir)/tests/recipes/run.py recipes-build $(ONLY)
.PHONY: check-chaos check-sqlite check-frameworks check-programs check-recipes soak mutants

# Every test has a limit; one that hangs is a failure with a log.
TEST_EXTENSIONS = .py
LOG_COMPILER = timeout
AM_LOG_FLAGS = --kill-after=10 900
PY_LOG_COMPILER = timeout
AM_PY_LOG_FLAGS = --kill-after=30 900 $(PYTHON3)

# Some of the points, and others under the sanitizers; all: make check-crash.
if SANITIZE
CRASH_EVERY = 24
CRASH_SEED = 2
else
CRASH_EVERY = 5
CRASH_SEED = 1
endif

# TEST_PRELOAD: what a program that is not ours must load before a sanitized
# flotilla.so. Its own leaks, and Python's, are not our business.
AM_TESTS_ENVIRONMENT = \
    CRASH_EVERY=$(CRASH_EVERY); export CRASH_EVERY; \
    CRASH_SEED=$(CRASH_SEED); export CRASH_SEED; \
    TEST_BUILDDIR='$(abs_top_builddir)'; export TEST_BUILDDIR; \
    TEST_SRCDIR='$(abs_top_srcdir)'; export TEST_SRCDIR; \
    TEST_PRELOAD='$(SANITIZE_PRELOAD)'; export TEST_PRELOAD; \
    PYTHONDONTWRITEBYTECODE=1; export PYTHONDONTWRITEBYTECODE; \
    ASAN_OPTIONS='quarantine_size_mb=16'; export ASAN_OPTIONS; \
    UBSAN_OPTIONS='print_stacktrace=1:halt_on_error=1'; export UBSAN_OPTIONS;

# For ./check: what should run, by the name of one of these lists.
ALL_TESTS = $(PACKAGE_TESTS) $(CLUSTER_TESTS) $(TESTS)
PLAIN_TESTS = $(PLAIN_CLI_TESTS) $(PLAIN_CLUSTER_TESTS)
SANITIZED_TESTS = $(OTHER_CLUSTER_TESTS) $(OTHER_TESTS)
LIST = ALL_TESTS
list-tests:
	@printf '%s\n' $($(LIST))
.PHONY: list-tests

# For tests/lint: make tidy/FILE.c. What is left out complains about correct code.
TIDY_CHECKS = -*,bugprone-*,clang-diagnostic-*,-bugprone-easily-swappable-parameters,\
-bugprone-implicit-widening-of-multiplication-result,-bugprone-narrowing-conversions,\
-bugprone-reserved-identifier,-bugprone-sizeof-expression
tidy/%.c:
	clang-tidy --quiet --warnings-as-errors='*' --checks='$(TIDY_CHECKS)' \
	    $(srcdir)/$*.c -- $(DEFS) -I. $(AM_CPPFLAGS) $(AM_CFLAGS) \
	    -Wno-unknown-warning-option 2>/dev/null # how many warnings it did not show

# ---- fuzzing: needs clang; see tests/fuzz/README.md ---------------------------
# Everything is compiled anew, below fuzz-build/, with coverage for libFuzzer.

FUZZ_CC = clang
FUZZ_SECONDS = 10
FUZZ_CFLAGS = -g -O1 -fno-omit-frame-pointer \
    -fsanitize=address,undefined -fno-sanitize-recover=undefined
FUZZ_LIBRARY = $(patsubst %.c,fuzz-build/%.o,$(filter %.c, \
    $(core_libcore_a_SOURCES) $(trust_libtrust_a_SOURCES) \
    $(history_libtrack_a_SOURCES) $(archive_libstore_a_SOURCES) $(daemon_libdaemon_a_SOURCES)) \
    cli/csv.c tests/fuzz/fixture.c)

fuzz-build/%.o: $(srcdir)/%.c
	@mkdir -p $(@D)
	$(AM_V_CC)$(FUZZ_CC) $(DEFS) -I. $(AM_CPPFLAGS) $(AM_CFLAGS) \
	    $(FUZZ_CFLAGS) \
	    -fsanitize=fuzzer-no-link -MMD -c -o $@ $<

fuzz-build/daemon/kv/kv_table.o: daemon/kv/kv_schema.h
fuzz-build/daemon/http/http_page.o: daemon/http/page_files.h

fuzz-build/libfuzz.a: $(FUZZ_LIBRARY)
	$(AM_V_AR)rm -f $@ && $(AR) cr $@ $(FUZZ_LIBRARY)

$(FUZZ_TARGETS:tests/fuzz/%=fuzz-build/%): fuzz-build/%: \
    fuzz-build/tests/fuzz/%.o fuzz-build/libfuzz.a
	$(AM_V_CCLD)$(FUZZ_CC) $(FUZZ_CFLAGS) -fsanitize=fuzzer -o $@ $^ \
	    $(RAFT_LIBS) $(UV_LIBS) $(MHD_LIBS) $(JANSSON_LIBS) $(CONFIG_LIBS) $(EXPAT_LIBS) \
	    $(GNUTLS_LIBS) $(SODIUM_LIBS) $(SQLITE_LIBS) $(XXHASH_LIBS) $(LZ4_LIBS) -lpthread

fuzz-targets: $(FUZZ_TARGETS:tests/fuzz/%=fuzz-build/%)

fuzz: fuzz-targets
	FUZZ_SECONDS='$(FUZZ_SECONDS)' $(srcdir)/tests/fuzz/run $(srcdir) \
	    fuzz-build $(notdir $(FUZZ_TARGETS))
.PHONY: fuzz fuzz-targets

clean-local:
	rm -rf fuzz-build sqlite-build frameworks-build programs-build recipes-build deb deb-root

-include $(FUZZ_LIBRARY:.o=.d)
-include $(FUZZ_TARGETS:tests/fuzz/%=fuzz-build/tests/fuzz/%.d)

# ---- distribution -----------------------------------------------------------

EXTRA_DIST = \
    README.md autogen.sh quickstart .ci/run .gitignore Dockerfile .dockerignore \
    build-aux/install-packages build-aux/test-summary \
    bench/README.md bench/many bench/run bench/encryption bench/history bench/programs bench/requests bench/zero-downtime \
    bench/http bench/peers/run $(BENCH_PEERS) $(BENCH_LARGE) doc sql $(web_files) \
    package.json npm/README.md npm/index.js npm/index.d.ts npm/install.js \
    tests/README.md tests/TRACK.md tests/layers tests/lint tests/source-package \
    tests/cluster tests/cli tests/clients \
    tests/crash/README.md tests/sim/README.md tests/chaos tests/mutants \
    tests/sqlite tests/frameworks tests/programs tests/recipes tests/package debian \
    tests/fuzz/README.md tests/fuzz/run tests/fuzz/corpus tests/fuzz/dictionary

# Folders are taken whole, and what runs of tests left in them too.
# ./check by hand: as a file of EXTRA_DIST it would be the target "check", and
# make dist would run all tests.
dist-hook:
	cp -p $(srcdir)/check $(distdir)/check
	find $(distdir) -name __pycache__ -prune -exec rm -rf {} +
	find $(distdir)/tests -name '*.log' -exec rm -f {} +
	find $(distdir)/tests -name '*.trs' -exec rm -f {} +
	find $(distdir)/tests -name '*.o' -exec rm -f {} +
	find $(distdir)/tests \( -name .deps -o -name .dirstamp \) -prune \
	    -exec rm -rf {} +
	rm -rf $(distdir)/tests/cluster/next $(distdir)/tests/cluster/later

# The Debian packages, in deb/. From a copy, because dpkg-buildpackage cleans the sources.
deb:
	$(srcdir)/build-aux/install-packages --deb
	rm -rf deb
	$(MKDIR_P) deb
	$(MAKE) $(AM_MAKEFLAGS) distdir distdir=deb/$(PACKAGE)-$(VERSION)
	cd deb/$(PACKAGE)-$(VERSION) && dpkg-buildpackage --build=binary --no-sign
	@echo 'As root:' apt install ./deb/flotilla_*.deb ./deb/libsqlite3-mod-flotilla_*.deb
.PHONY: deb
