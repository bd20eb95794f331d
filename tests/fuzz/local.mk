# Every parser of bytes from outside: see README.md.

# Without libFuzzer: each target runs the files of its corpus.
FUZZ_TARGETS = \
    tests/fuzz/fuzz_access \
    tests/fuzz/fuzz_age \
    tests/fuzz/fuzz_cells \
    tests/fuzz/fuzz_csv \
    tests/fuzz/fuzz_cursor \
    tests/fuzz/fuzz_differ \
    tests/fuzz/fuzz_entry \
    tests/fuzz/fuzz_follow \
    tests/fuzz/fuzz_handshake \
    tests/fuzz/fuzz_history \
    tests/fuzz/fuzz_http \
    tests/fuzz/fuzz_journal \
    tests/fuzz/fuzz_kv \
    tests/fuzz/fuzz_home \
    tests/fuzz/fuzz_lack_note \
    tests/fuzz/fuzz_manifest \
    tests/fuzz/fuzz_member \
    tests/fuzz/fuzz_message \
    tests/fuzz/fuzz_parcel \
    tests/fuzz/fuzz_path \
    tests/fuzz/fuzz_perms \
    tests/fuzz/fuzz_posfile \
    tests/fuzz/fuzz_programs \
    tests/fuzz/fuzz_script \
    tests/fuzz/fuzz_secure \
    tests/fuzz/fuzz_session \
    tests/fuzz/fuzz_name \
    tests/fuzz/fuzz_settings \
    tests/fuzz/fuzz_undo \
    tests/fuzz/fuzz_units \
    tests/fuzz/fuzz_wal \
    tests/fuzz/fuzz_wire
check_PROGRAMS += $(FUZZ_TARGETS)

REPLAY = tests/fuzz/replay.c tests/fuzz/fuzz.h
FUZZ_FIXTURE = tests/fuzz/fixture.c tests/fuzz/fixture.h
FUZZ_PROMPT = cli/base/text.c cli/sql/cell.c cli/sql/csv.c cli/sql/file.c cli/sql/load.c cli/sql/sheet.c cli/sql/split.c \
    cli/sql/text.c
FUZZ_FOLLOW = cli/base/files.c cli/base/trusted.c cli/follow/copy.c
FUZZ_UNDO = cli/base/fetch.c cli/base/local_socket.c cli/changes/show.c $(undo_sources)
tests_fuzz_fuzz_access_SOURCES = tests/fuzz/fuzz_access.c $(REPLAY)
tests_fuzz_fuzz_age_SOURCES = tests/fuzz/fuzz_age.c $(REPLAY)
tests_fuzz_fuzz_cursor_SOURCES = tests/fuzz/fuzz_cursor.c $(REPLAY)
tests_fuzz_fuzz_csv_SOURCES = tests/fuzz/fuzz_csv.c cli/sql/csv.c $(REPLAY)
tests_fuzz_fuzz_differ_SOURCES = tests/fuzz/fuzz_differ.c $(REPLAY)
tests_fuzz_fuzz_entry_SOURCES = tests/fuzz/fuzz_entry.c $(REPLAY)
tests_fuzz_fuzz_follow_SOURCES = tests/fuzz/fuzz_follow.c $(FUZZ_FOLLOW) cli/base/text.c $(REPLAY) $(FUZZ_FIXTURE)
tests_fuzz_fuzz_handshake_SOURCES = tests/fuzz/fuzz_handshake.c $(REPLAY)
tests_fuzz_fuzz_history_SOURCES = tests/fuzz/fuzz_history.c $(REPLAY)
tests_fuzz_fuzz_http_SOURCES = tests/fuzz/fuzz_http.c tests/unit/http_doubles.h $(REPLAY)
tests_fuzz_fuzz_cells_SOURCES = tests/fuzz/fuzz_cells.c $(REPLAY)
tests_fuzz_fuzz_kv_SOURCES = tests/fuzz/fuzz_kv.c $(REPLAY)
tests_fuzz_fuzz_home_SOURCES = tests/fuzz/fuzz_home.c $(REPLAY)
tests_fuzz_fuzz_lack_note_SOURCES = tests/fuzz/fuzz_lack_note.c $(REPLAY)
tests_fuzz_fuzz_journal_SOURCES = tests/fuzz/fuzz_journal.c $(REPLAY)
tests_fuzz_fuzz_member_SOURCES = tests/fuzz/fuzz_member.c $(REPLAY)
tests_fuzz_fuzz_message_SOURCES = tests/fuzz/fuzz_message.c $(REPLAY)
tests_fuzz_fuzz_manifest_SOURCES = tests/fuzz/fuzz_manifest.c $(REPLAY)
tests_fuzz_fuzz_parcel_SOURCES = tests/fuzz/fuzz_parcel.c $(REPLAY) \
    $(FUZZ_FIXTURE)
tests_fuzz_fuzz_path_SOURCES = tests/fuzz/fuzz_path.c $(REPLAY)
tests_fuzz_fuzz_perms_SOURCES = tests/fuzz/fuzz_perms.c $(REPLAY)
tests_fuzz_fuzz_posfile_SOURCES = tests/fuzz/fuzz_posfile.c $(REPLAY) \
    $(FUZZ_FIXTURE)
tests_fuzz_fuzz_programs_SOURCES = tests/fuzz/fuzz_programs.c $(REPLAY)
tests_fuzz_fuzz_script_SOURCES = tests/fuzz/fuzz_script.c $(FUZZ_PROMPT) $(REPLAY)
tests_fuzz_fuzz_secure_SOURCES = tests/fuzz/fuzz_secure.c $(REPLAY)
tests_fuzz_fuzz_session_SOURCES = tests/fuzz/fuzz_session.c $(REPLAY)
tests_fuzz_fuzz_name_SOURCES = tests/fuzz/fuzz_name.c $(REPLAY)
tests_fuzz_fuzz_settings_SOURCES = tests/fuzz/fuzz_settings.c $(REPLAY)
tests_fuzz_fuzz_undo_SOURCES = tests/fuzz/fuzz_undo.c $(FUZZ_UNDO) cli/base/text.c cli/sql/text.c $(REPLAY)
tests_fuzz_fuzz_units_SOURCES = tests/fuzz/fuzz_units.c $(REPLAY)
tests_fuzz_fuzz_wal_SOURCES = tests/fuzz/fuzz_wal.c $(REPLAY) $(FUZZ_FIXTURE)
tests_fuzz_fuzz_wire_SOURCES = tests/fuzz/fuzz_wire.c $(REPLAY)

# With libFuzzer, which needs clang: everything is compiled anew, below fuzz-build/.
FUZZ_CC = clang-22
FUZZ_SECONDS = 10
FUZZ_CFLAGS = -g -O1 -fno-omit-frame-pointer \
    -fsanitize=address,undefined -fno-sanitize-recover=undefined
FUZZ_LIBRARY = $(patsubst %.c,fuzz-build/%.o,$(filter %.c, \
    $(lib_libcore_a_SOURCES) $(lib_trust_libtrust_a_SOURCES) $(lib_btree_libbtree_a_SOURCES) \
    $(lib_history_libtrack_a_SOURCES) $(lib_archive_libstore_a_SOURCES) $(daemon_libdaemon_a_SOURCES) \
    $(lib_worker_libworker_a_SOURCES) $(workers_libworkers_a_SOURCES)) \
    $(filter %.c,$(lib_dialect_libdialect_a_SOURCES)) $(FUZZ_PROMPT) $(FUZZ_UNDO) $(FUZZ_FOLLOW) tests/fuzz/fixture.c)

fuzz-build/%.o: $(srcdir)/%.c
	@mkdir -p $(@D)
	$(AM_V_CC)$(FUZZ_CC) $(DEFS) -I. $(AM_CPPFLAGS) $(AM_CFLAGS) \
	    $(FUZZ_CFLAGS) \
	    -fsanitize=fuzzer-no-link -MMD -c -o $@ $<

fuzz-build/daemon/base/settings/settings.o fuzz-build/daemon/base/worker_program.o: version.h
fuzz-build/workers/kv/kv_table.o: workers/kv/kv_schema.h
fuzz-build/daemon/http/routes/http_page.o: daemon/http/page_files.h

fuzz-build/libfuzz.a: $(FUZZ_LIBRARY)
	$(AM_V_AR)rm -f $@ && $(AR) cr $@ $(FUZZ_LIBRARY)

$(FUZZ_TARGETS:tests/fuzz/%=fuzz-build/%): fuzz-build/%: \
    fuzz-build/tests/fuzz/%.o fuzz-build/libfuzz.a
	$(AM_V_CCLD)$(FUZZ_CC) $(FUZZ_CFLAGS) -fsanitize=fuzzer -o $@ $^ \
	    $(RAFT_LIBS) $(UV_LIBS) $(MHD_LIBS) $(JANSSON_LIBS) $(CONFIG_LIBS) $(EXPAT_LIBS) \
	    $(GNUTLS_LIBS) $(SODIUM_LIBS) $(SQLITE_LIBS) $(XXHASH_LIBS) $(LZ4_LIBS) $(CURL_LIBS) -lpthread

fuzz-targets: $(FUZZ_TARGETS:tests/fuzz/%=fuzz-build/%)

fuzz: fuzz-targets
	FUZZ_SECONDS='$(FUZZ_SECONDS)' $(srcdir)/tests/fuzz/run $(srcdir) \
	    fuzz-build $(notdir $(FUZZ_TARGETS))
.PHONY: fuzz fuzz-targets

-include $(FUZZ_LIBRARY:.o=.d)
-include $(FUZZ_TARGETS:tests/fuzz/%=fuzz-build/tests/fuzz/%.d)

EXTRA_DIST += tests/fuzz/README.md tests/fuzz/run tests/fuzz/corpus tests/fuzz/dictionary
CLEAN_FOLDERS += fuzz-build
