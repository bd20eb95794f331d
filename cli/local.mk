# The flotilla command.

undo_sources = cli/undo/computed.c cli/undo/conflicts.c cli/undo/download.c cli/undo/foreign.c \
    cli/undo/ids.c cli/undo/merge.c cli/undo/moved.c cli/undo/order.c cli/undo/parents.c cli/undo/plan.c \
    cli/undo/preview.c cli/undo/run.c \
    cli/undo/script.c cli/undo/since.c cli/undo/spool.c cli/undo/sql.c cli/undo/table.c \
    cli/undo/values.c cli/undo/verify.c cli/undo/virtual.c

bin_PROGRAMS += cli/flotilla
cli_flotilla_CPPFLAGS = $(AM_CPPFLAGS) -DFLOTILLA_EXTDIR=\"$(sqliteextdir)\" $(EDIT_CPPFLAGS)
cli_flotilla_SOURCES = $(attack_sources) $(runner_sources) \
    cli/archive_jobs.c cli/archive_reader.c cli/archive_reader.h \
    cli/args.c cli/at.c cli/at.h cli/cli.h \
    cli/authority.c cli/authority.h \
    cli/backup_mode.c cli/backup_mode.h \
    cli/changes/cmd_changes.c cli/changes/consumer.c cli/changes/consumer.h \
    cli/changes/history_tables.c cli/changes/show.c cli/changes/show.h \
    cli/check.c cli/check.h \
    cli/cmd_backup.c \
    cli/cmd_cert.c cli/cert_install.c cli/cert_install.h \
    cli/cmd_drain.c \
    cli/cmd_create.c \
    cli/cmd_drop.c \
    cli/cmd_purge.c \
    cli/databases.c cli/databases.h \
    cli/backup_copy.c cli/backup_copy.h \
    cli/cmd_cluster_start.c \
    cli/cmd_cluster_stop.c \
    cli/cert_rotate.c cli/cmd_config.c cli/setup/cmd_leave.c \
    cli/cmd_member.c \
    cli/cmd_program.c cli/status_programs.c cli/status_programs.h \
    cli/cmd_import.c \
    cli/cmd_history.c cli/history.h cli/history_archive.c cli/history_dropped.c \
    cli/cmd_restore.c cli/restore.h cli/restore_archive.c cli/restore_file.c \
    cli/restore_history.c cli/restore_lost.c \
    cli/cmd_resync.c \
    cli/cmd_status.c \
    cli/status_local_files.c cli/status_local_files.h \
    cli/cmd_sync_status.c \
    cli/cmd_token.c cli/record.c cli/record.h cli/revoke.c cli/revoke.h \
    cli/cmd_verify.c \
    cli/cmd_watch.c \
    cli/fetch.c cli/fetch.h \
    cli/files.c cli/files.h \
    cli/import_copy.c cli/import_node.c cli/import_node.h cli/import_run.c \
    cli/import_show.c cli/import_source.c cli/import.h \
    cli/large_text.c cli/large_text.h \
    cli/layout.c cli/layout.h \
    cli/leader.c cli/leader.h \
    cli/local_socket.c cli/local_socket.h \
    cli/login.c cli/login.h \
    cli/main.c \
    cli/own_node.c cli/own_node.h \
    cli/own_sqlite.c cli/own_sqlite.h \
    cli/page_compare.c cli/page_compare.h \
    cli/page_stream.c cli/page_stream.h \
    cli/process.c cli/process.h \
    cli/progress.c cli/progress.h \
    cli/copied.c cli/copied.h \
    cli/proxy.c cli/proxy.h \
    cli/resync_from.c \
    cli/route.c cli/route.h \
    cli/setup/address.c cli/setup/cmd_fork.c cli/setup/cmd_init.c cli/setup/cmd_invite.c cli/setup/cmd_join.c \
    cli/setup/cmd_node.c cli/setup/directory.c cli/setup/introduce.c cli/setup/ready.c \
    cli/setup/service.c cli/setup/settings.c cli/setup/setup.h \
    cli/snapshot.c cli/snapshot.h \
    cli/sql/ask.c cli/sql/batch.c cli/sql/cmd_sql.c cli/sql/command.c cli/sql/complete.c \
    cli/sql/cell.c cli/sql/connection.c cli/sql/csv.c cli/sql/csv.h cli/sql/dump.c cli/sql/file.c \
    cli/sql/history.c cli/sql/import.c cli/sql/input.c cli/sql/line.c cli/sql/load.c \
    cli/sql/output.c cli/sql/prompt.c cli/sql/schema.c cli/sql/sheet.c \
    cli/sql/sheet.h cli/sql/split.c cli/sql/split.h cli/sql/sql.h cli/sql/table.c cli/sql/text.c \
    cli/status_databases.c cli/status_databases.h \
    cli/start_directories.c cli/start_report.c cli/start.h \
    cli/status_members.c cli/status_members.h \
    cli/status_schemas.c cli/status_schemas.h \
    cli/targets.c cli/targets.h \
    cli/text.c \
    cli/trusted.c cli/trusted.h \
    cli/undecided.c cli/undecided.h \
    cli/undo/cmd_undo.c cli/undo/undo.h $(undo_sources) \
    cli/verdicts.c cli/verdicts.h \
    cli/integrity.c cli/integrity.h cli/verify_integrity.c cli/verify_integrity.h \
    cli/verify_nodes.c cli/verify_nodes.h cli/verify_show.c \
    cli/roster.c cli/roster.h \
    cli/sickness.c cli/sickness.h cli/warnings.c cli/warnings.h \
    cli/watch_text.c cli/watch_text.h
cli_flotilla_LDADD = lib/btree/libbtree.a cli/checker/libhistory.a lib/dialect/libdialect.a $(TRUST_LIBS) \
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
