# What all tests share: see README.md.

# Of every program that names no libraries of its own: the unit tests.
LDADD = workers/libworkers.a $(DAEMON_LIBS) $(CMOCKA_LIBS) $(CURL_LIBS) $(EXPAT_LIBS)
wrap = -Wl,--wrap=

include tests/unit/local.mk
include tests/fuzz/local.mk
include tests/crash/local.mk
include tests/sim/local.mk
include tests/model/local.mk
include tests/cli/local.mk
include tests/cluster/local.mk
include tests/chaos/local.mk
include tests/mutants/local.mk
include tests/meta/local.mk
include tests/package/local.mk
include tests/sqlite/local.mk
include tests/frameworks/local.mk
include tests/programs/local.mk
include tests/recipes/local.mk
include tests/bench/local.mk

EXTRA_DIST += tests/README.md tests/TRACK.md tests/expected-skips.txt tests/late tests/layers \
    tests/check tests/lint tests/lint-exempt.txt tests/npm-modules tests/source-package

# They start no cluster and need no network.
QUICK_TESTS = $(UNIT_TESTS) $(FUZZ_TARGETS) $(META_TESTS) \
    tests/cli/test_manual.py tests/mutants/test_patches.py tests/package/test_completion.py
# They start no daemon and wait for no clock. With their files in memory, they only compute.
PROPERTY_TESTS = tests/unit/test_replica tests/unit/test_faults tests/unit/test_history_random \
    tests/unit/test_mend tests/unit/test_rewind tests/unit/test_versions
OTHER_QUICK_TESTS = $(filter-out $(PROPERTY_TESTS),$(QUICK_TESTS))
TESTS = $(CRASH_TESTS) $(CLI_TESTS) $(QUICK_TESTS)
ALL_TESTS = $(MODEL_TESTS) $(PACKAGE_TESTS) $(LAB_TESTS) $(CLUSTER_TESTS) $(TESTS)

# For ./check and tests/lint: prints the lists that LIST names.
BUILT = $(PROGRAMS) $(check_PROGRAMS) $(EXTRA_PROGRAMS) $(LIBRARIES) $(BUILT_SOURCES)
list:
	@printf '%s\n' $(foreach name,$(LIST),$($(name)))
.PHONY: list

# Every test has a limit; one that hangs is a failure with a log.
TEST_EXTENSIONS = .py
# timeout leaves make's process group. This one stays there, and passes Ctrl-C and SIGTERM on.
RELAY = setpriv --pdeathsig TERM timeout --foreground 0 setpriv --pdeathsig TERM
LOG_COMPILER = $(RELAY) timeout
AM_LOG_FLAGS = --kill-after=10 900
# Linux shares the cores among sessions, and each daemon has its own. In make's session, all tests and
# their clients together would get only as much as one daemon.
PY_LOG_COMPILER = $(RELAY) setsid timeout
AM_PY_LOG_FLAGS = --kill-after=30 900 $(PYTHON3)

# TEST_PRELOAD: what a program that is not ours must load before a sanitized
# flotilla.so. Its own leaks, and Python's, are not our business. The benchmarks' clients
# load it without that, hence verify_asan_link_order.
AM_TESTS_ENVIRONMENT = \
    CRASH_EVERY=$(CRASH_EVERY); export CRASH_EVERY; \
    CRASH_SEED=$(CRASH_SEED); export CRASH_SEED; \
    TEST_BUILDDIR='$(abs_top_builddir)'; export TEST_BUILDDIR; \
    TEST_SRCDIR='$(abs_top_srcdir)'; export TEST_SRCDIR; \
    TEST_PRELOAD='$(SANITIZE_PRELOAD)'; export TEST_PRELOAD; \
    PYTHONDONTWRITEBYTECODE=1; export PYTHONDONTWRITEBYTECODE; \
    ASAN_OPTIONS='quarantine_size_mb=16:verify_asan_link_order=0'; export ASAN_OPTIONS; \
    UBSAN_OPTIONS='print_stacktrace=1:halt_on_error=1'; export UBSAN_OPTIONS;

# For ./check, which shares the machine among the programs of several jobs: what goes before the name
# of a test program in C, and of one in Python.
test-commands:
	$(info $(AM_TESTS_ENVIRONMENT) $(LOG_COMPILER) $(AM_LOG_FLAGS) ./)
	$(info $(AM_TESTS_ENVIRONMENT) $(PY_LOG_COMPILER) $(AM_PY_LOG_FLAGS) $(srcdir)/)
.PHONY: test-commands

# For the targets that run a script of their own.
run_python = TEST_BUILDDIR='$(abs_top_builddir)' TEST_SRCDIR='$(abs_top_srcdir)' \
    TEST_PRELOAD='$(SANITIZE_PRELOAD)' PYTHONDONTWRITEBYTECODE=1 $(PYTHON3)

# For tests/lint: make tidy/FILE.c. What is left out complains about correct code.
TIDY_CHECKS = -*,bugprone-*,clang-diagnostic-*,-bugprone-easily-swappable-parameters,\
-bugprone-implicit-widening-of-multiplication-result,-bugprone-narrowing-conversions,\
-bugprone-reserved-identifier,-bugprone-sizeof-expression,-bugprone-assignment-in-if-condition,\
-bugprone-casting-through-void,-bugprone-command-processor,-bugprone-inc-dec-in-conditions,\
-bugprone-invalid-enum-default-initialization,-bugprone-multi-level-implicit-pointer-conversion,\
-bugprone-unchecked-string-to-number-conversion
tidy/%.c:
	clang-tidy-22 --quiet --warnings-as-errors='*' --checks='$(TIDY_CHECKS)' --header-filter= \
	    --config='CheckOptions: {bugprone-unused-return-value.AllowCastToVoid: true}' \
	    $(srcdir)/$*.c -- $(DEFS) -I. $(AM_CPPFLAGS) $(AM_CFLAGS) $(LIBPQ_CFLAGS) \
	    -Wno-unknown-warning-option 2>/dev/null # how many warnings it did not show

# For tests/lint. Only the tarball builds the extension for musl, which lacks some of glibc's functions.
# Only musl has alltypes.h, so this cannot pass on glibc's headers.
lint-musl:
	$(CC) -fsyntax-only -Werror=implicit-function-declaration \
	    -isystem "/usr/include/$$(uname -m)-linux-musl" -include bits/alltypes.h \
	    $(DEFS) -I. $(ext_flotilla_so_CPPFLAGS) $(addprefix $(srcdir)/,$(filter %.c,$(ext_flotilla_so_SOURCES)))
.PHONY: lint-musl
