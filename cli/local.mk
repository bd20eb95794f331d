# The flotilla command.

undo_sources = cli/undo/computed.c cli/undo/conflicts.c cli/undo/download.c cli/undo/foreign.c \
    cli/undo/ids.c cli/undo/merge.c cli/undo/migrations.c cli/undo/moved.c cli/undo/order.c cli/undo/parents.c \
    cli/undo/plan.c cli/undo/preview.c cli/undo/run.c \
    cli/undo/script.c cli/undo/since.c cli/undo/spool.c cli/undo/sql.c cli/undo/successor.c cli/undo/table.c \
    cli/undo/values.c cli/undo/verify.c cli/undo/virtual.c

bin_PROGRAMS += cli/flotilla
cli_flotilla_CPPFLAGS = $(AM_CPPFLAGS) -DFLOTILLA_EXTDIR=\"$(sqliteextdir)\" $(EDIT_CPPFLAGS)
cli_flotilla_SOURCES = $(attack_sources) $(runner_sources) $(undo_sources) \
    cli/main.c \
    cli/admin/cmd_config.c cli/admin/cmd_create.c cli/admin/cmd_drain.c cli/admin/cmd_drop.c cli/admin/cmd_member.c \
    cli/admin/cmd_program.c \
    cli/backup/archive_jobs.c cli/backup/archive_reader.c cli/backup/archive_reader.h \
    cli/backup/backup_copy.c cli/backup/backup_copy.h cli/backup/backup_mode.c cli/backup/backup_mode.h \
    cli/backup/check.c cli/backup/check.h cli/backup/cmd_backup.c cli/backup/cmd_history.c cli/backup/cmd_import.c \
    cli/backup/cmd_purge.c cli/backup/cmd_restore.c cli/backup/history.h cli/backup/history_archive.c \
    cli/backup/history_dropped.c cli/backup/import.h cli/backup/import_copy.c cli/backup/import_run.c \
    cli/backup/import_show.c cli/backup/import_source.c cli/backup/integrity.c cli/backup/integrity.h \
    cli/backup/restore.h cli/backup/restore_archive.c cli/backup/restore_file.c cli/backup/restore_history.c \
    cli/backup/restore_lost.c \
    cli/base/args.c cli/base/at.c cli/base/at.h cli/base/authority.c cli/base/authority.h cli/base/cli.h \
    cli/base/copied.c cli/base/copied.h cli/base/databases.c cli/base/databases.h cli/base/fetch.c cli/base/fetch.h \
    cli/base/files.c cli/base/files.h cli/base/import_node.c cli/base/import_node.h \
    cli/base/layout.c cli/base/layout.h cli/base/leader.c cli/base/leader.h \
    cli/base/local_socket.c cli/base/local_socket.h cli/base/login.c cli/base/login.h \
    cli/base/own_node.c cli/base/own_node.h cli/base/own_sqlite.c cli/base/own_sqlite.h \
    cli/base/process.c cli/base/process.h cli/base/progress.c cli/base/progress.h cli/base/roster.c cli/base/roster.h \
    cli/base/route.c cli/base/route.h cli/base/status_databases.c cli/base/status_databases.h \
    cli/base/targets.c cli/base/targets.h cli/base/text.c cli/base/trusted.c cli/base/trusted.h \
    cli/changes/cmd_changes.c cli/changes/consumer.c cli/changes/consumer.h cli/changes/history_tables.c \
    cli/changes/show.c cli/changes/show.h \
    cli/cluster/cmd_cluster_start.c cli/cluster/cmd_cluster_stop.c cli/cluster/proxy.c cli/cluster/proxy.h \
    cli/cluster/start.h cli/cluster/start_directories.c cli/cluster/start_report.c \
    cli/follow/cmd_follow.c cli/follow/copy.c cli/follow/copy.h \
    cli/setup/address.c cli/setup/cmd_fork.c cli/setup/cmd_init.c cli/setup/cmd_invite.c cli/setup/cmd_join.c \
    cli/setup/cmd_leave.c cli/setup/cmd_node.c cli/setup/directory.c cli/setup/introduce.c cli/setup/ready.c \
    cli/setup/service.c cli/setup/settings.c cli/setup/setup.h \
    cli/sql/ask.c cli/sql/batch.c cli/sql/cell.c cli/sql/cmd_sql.c cli/sql/command.c cli/sql/complete.c \
    cli/sql/connection.c cli/sql/csv.c cli/sql/csv.h cli/sql/dump.c cli/sql/file.c cli/sql/history.c cli/sql/import.c \
    cli/sql/input.c cli/sql/line.c cli/sql/load.c cli/sql/output.c cli/sql/prompt.c cli/sql/schema.c \
    cli/sql/sheet.c cli/sql/sheet.h cli/sql/split.c cli/sql/split.h cli/sql/sql.h cli/sql/table.c cli/sql/text.c \
    cli/status/cmd_status.c cli/status/cmd_sync_status.c cli/status/cmd_top.c cli/status/screen.c cli/status/screen.h \
    cli/status/cmd_watch.c \
    cli/status/large_text.c cli/status/large_text.h cli/status/sickness.c cli/status/sickness.h \
    cli/status/snapshot.c cli/status/snapshot.h cli/status/status_local_files.c cli/status/status_local_files.h \
    cli/status/status_members.c cli/status/status_members.h cli/status/status_programs.c cli/status/status_programs.h \
    cli/status/status_schemas.c cli/status/status_schemas.h cli/status/undecided.c cli/status/undecided.h \
    cli/status/warnings.c cli/status/warnings.h cli/status/watch_text.c cli/status/watch_text.h \
    cli/trust/cert_install.c cli/trust/cert_install.h cli/trust/cert_rotate.c cli/trust/cmd_cert.c \
    cli/trust/cmd_token.c cli/trust/record.c cli/trust/record.h cli/trust/revoke.c cli/trust/revoke.h \
    cli/undo/cmd_undo.c cli/undo/undo.h \
    cli/verify/cmd_resync.c cli/verify/cmd_verify.c cli/verify/page_compare.c cli/verify/page_compare.h \
    cli/verify/page_stream.c cli/verify/page_stream.h cli/verify/resync_from.c \
    cli/verify/verdicts.c cli/verify/verdicts.h cli/verify/verify_integrity.c cli/verify/verify_integrity.h \
    cli/verify/verify_nodes.c cli/verify/verify_nodes.h cli/verify/verify_show.c
cli_flotilla_LDADD = cli/checker/libhistory.a lib/btree/libbtree.a lib/dialect/libdialect.a $(TRUST_LIBS) \
    $(ARCHIVE_LIBS) $(JANSSON_LIBS) $(CONFIG_LIBS) $(CORE_LIBS) $(EDIT_LIBS) -lpthread

# The unit as a string, for machines on which no package has installed it.
cli/setup/unit.h: doc/flotillad.service
	@mkdir -p cli/setup
	$(AM_V_GEN){ echo 'static const char unit_text[] =' && \
	    sed -e 's/[\\"?]/\\&/g' -e 's/^/"/' -e 's/$$/\\n"/' $(srcdir)/doc/flotillad.service && \
	    echo ';'; } > $@.tmp && mv $@.tmp $@
cli/setup/flotilla-service.$(OBJEXT): cli/setup/unit.h
BUILT_SOURCES += cli/setup/unit.h

bashcompletiondir = $(datadir)/bash-completion/completions
dist_bashcompletion_DATA = cli/completions/flotilla cli/completions/flotillad
