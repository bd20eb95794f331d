# What extension, daemon and command share.

noinst_LIBRARIES += lib/libcore.a
lib_libcore_a_SOURCES = $(core_sources) $(core_program_sources)
# Not for the extension, which lives in other people's processes.
core_program_sources = \
    lib/base/child.c lib/base/child.h lib/base/json_text.c lib/base/json_text.h lib/base/mem.c lib/base/mem.h \
    lib/base/setting_file.c lib/base/setting_file.h lib/base/sibling.c lib/base/sibling.h \
    lib/base/textfile.c lib/base/textfile.h
core_sources = \
    lib/base/buf.c lib/base/buf.h lib/base/clock.c lib/base/clock.h lib/base/db_name.c lib/base/db_name.h \
    lib/base/dirfile.c lib/base/dirfile.h lib/base/error.c lib/base/error.h lib/base/fileio.c lib/base/fileio.h \
    lib/base/life.h lib/base/moment.c lib/base/moment.h lib/base/moment_date.c lib/base/moment_date.h \
    lib/base/name_list.c lib/base/name_list.h lib/base/perms.c lib/base/perms.h \
    lib/base/plain_text.c lib/base/plain_text.h lib/base/position.c lib/base/position.h lib/base/position_avx2.c \
    lib/base/position_impl.h lib/base/process_state.c lib/base/process_state.h lib/base/sigbus.c lib/base/sigbus.h \
    lib/base/sql_shape.c lib/base/sql_shape.h \
    lib/base/sql_token.c lib/base/sql_token.h lib/base/statx.h lib/base/this_process.c lib/base/this_process.h \
    lib/base/tripwire.c lib/base/tripwire.h lib/base/units.c lib/base/units.h \
    lib/base/write_throttle.c lib/base/write_throttle.h \
    lib/directory/db_place.c lib/directory/db_place.h lib/directory/home_record.c lib/directory/home_record.h \
    lib/directory/local_files.c lib/directory/local_files.h lib/directory/newfile.c lib/directory/newfile.h \
    lib/directory/nodefile.c lib/directory/nodefile.h lib/directory/read_page.c lib/directory/read_page.h \
    lib/directory/required.h lib/directory/reserve_mode.c lib/directory/reserve_mode.h \
    lib/format/author.c lib/format/author.h \
    lib/format/cells.c lib/format/cells.h lib/format/commit_id.h lib/format/entry.c lib/format/entry.h \
    lib/format/entry_impl.h lib/format/parcel.c lib/format/parcel.h lib/format/permit.c lib/format/permit.h \
    lib/format/posfile.c lib/format/posfile.h lib/format/program.c lib/format/program.h \
    lib/format/registry_table.c lib/format/registry_table.h lib/format/setting_lines.c lib/format/setting_lines.h \
    lib/format/txn_builder.c lib/format/txn_builder.h lib/format/wal.c lib/format/wal.h \
    lib/format/wal_chain.c lib/format/wal_chain.h \
    lib/replica/commit_rules.c lib/replica/commit_rules.h lib/replica/fence.c lib/replica/fence.h \
    lib/replica/notes.c lib/replica/notes.h \
    lib/replica/forecast.c lib/replica/forecast.h lib/replica/replica.c lib/replica/replica.h \
    lib/replica/replica_access.c lib/replica/replica_append.c lib/replica/replica_apply.c \
    lib/replica/replica_attach.c lib/replica/replica_checkpoint.c lib/replica/replica_client.c \
    lib/replica/replica_collect.c lib/replica/replica_file_sum.c lib/replica/replica_files.c \
    lib/replica/replica_group.c lib/replica/replica_guard.c lib/replica/replica_impl.h lib/replica/replica_keep.c \
    lib/replica/replica_make.c lib/replica/replica_mend.c lib/replica/replica_merge.c lib/replica/replica_open.c \
    lib/replica/replica_own.c lib/replica/replica_pending.c lib/replica/replica_remove.c \
    lib/replica/replica_restore.c lib/replica/replica_seed.c lib/replica/replica_touched.c lib/replica/replica_view.c \
    lib/replica/replica_xattr.c lib/replica/replica_xattr.h \
    lib/wire/address.c lib/wire/address.h lib/wire/changes_ask.c lib/wire/changes_ask.h \
    lib/wire/changes_frame.c lib/wire/changes_frame.h lib/wire/client.c lib/wire/client.h lib/wire/follow.h \
    lib/wire/frames.c lib/wire/frames.h lib/wire/handshake.c lib/wire/handshake.h \
    lib/wire/moment_ask.c lib/wire/moment_ask.h lib/wire/pages.c lib/wire/pages.h lib/wire/secure.c lib/wire/secure.h \
    lib/wire/wire.c lib/wire/wire.h

CORE_LIBS = lib/libcore.a $(SQLITE_LIBS) $(XXHASH_LIBS) $(LZ4_LIBS) $(SODIUM_LIBS)
