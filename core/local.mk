# What extension, daemon and command share.

noinst_LIBRARIES += core/libcore.a
core_libcore_a_SOURCES = $(core_sources) $(core_program_sources)
# Not for the extension, which lives in other people's processes.
core_program_sources = core/child.c core/child.h core/mem.c core/mem.h core/sibling.c core/sibling.h \
    core/json_text.c core/json_text.h core/setting_file.c core/setting_file.h core/textfile.c core/textfile.h
core_sources = \
    core/address.c core/address.h \
    core/buf.c core/buf.h \
    core/cells.c core/cells.h \
    core/changes_ask.c core/changes_ask.h core/changes_frame.c core/changes_frame.h \
    core/client.c core/client.h \
    core/clock.c core/clock.h \
    core/db_name.c core/db_name.h core/db_place.c core/db_place.h \
    core/dirfile.c core/dirfile.h \
    core/entry.c core/entry.h core/entry_impl.h \
    core/error.c core/error.h \
    core/fence.c core/fence.h \
    core/fileio.c core/fileio.h \
    core/forecast.c core/forecast.h \
    core/frames.c core/frames.h \
    core/handshake.c core/handshake.h \
    core/local_files.c core/local_files.h \
    core/replica_xattr.c core/replica_xattr.h \
    core/moment.c core/moment.h core/moment_ask.c core/moment_ask.h \
    core/moment_date.c core/moment_date.h \
    core/name_list.c core/name_list.h \
    core/newfile.c core/newfile.h \
    core/home_record.c core/home_record.h \
    core/nodefile.c core/nodefile.h \
    core/pages.c core/pages.h \
    core/write_throttle.c core/write_throttle.h \
    core/parcel.c core/parcel.h \
    core/plain_text.c core/plain_text.h \
    core/position.c core/position.h core/position_avx2.c core/position_impl.h \
    core/permit.c core/permit.h \
    core/perms.c core/perms.h \
    core/posfile.c core/posfile.h \
    core/process_state.c core/process_state.h \
    core/program.c core/program.h \
    core/read_page.c core/read_page.h \
    core/reserve_mode.c core/reserve_mode.h \
    core/sql_token.c core/sql_token.h \
    core/replica.c core/replica.h core/replica_impl.h \
    core/replica_access.c \
    core/replica_append.c core/replica_apply.c core/replica_attach.c \
    core/replica_seed.c \
    core/replica_checkpoint.c core/replica_make.c \
    core/commit_id.h core/life.h core/commit_rules.c core/commit_rules.h core/wal_chain.c core/wal_chain.h \
    core/replica_client.c core/replica_collect.c core/replica_files.c \
    core/replica_group.c core/replica_guard.c core/replica_keep.c core/replica_merge.c \
    core/replica_pending.c core/this_process.c core/this_process.h \
    core/replica_mend.c core/replica_open.c core/replica_remove.c \
    core/replica_file_sum.c core/replica_own.c core/replica_restore.c core/replica_touched.c \
    core/replica_view.c \
    core/secure.c core/secure.h \
    core/registry_table.c core/registry_table.h \
    core/setting_lines.c core/setting_lines.h \
    core/sigbus.c core/sigbus.h core/statx.h \
    core/tripwire.c core/tripwire.h \
    core/txn_builder.c core/txn_builder.h \
    core/units.c core/units.h \
    core/wal.c core/wal.h \
    core/wire.c core/wire.h

CORE_LIBS = core/libcore.a $(SQLITE_LIBS) $(XXHASH_LIBS) $(LZ4_LIBS) $(SODIUM_LIBS)
