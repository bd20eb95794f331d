# The benchmarks, and the client of tests/bench/run and tests/bench/peers/run.

noinst_PROGRAMS += tests/bench/peers/client tests/bench/peers/wire
tests_bench_peers_wire_LDADD =
tests_bench_peers_client_SOURCES = \
    tests/bench/harness.c tests/bench/harness.h \
    tests/bench/peers/client.c tests/bench/peers/client.h \
    tests/bench/peers/client_demo.c \
    tests/bench/peers/client_disk.c \
    tests/bench/peers/client_dqlite.c \
    tests/bench/peers/client_http.c tests/bench/peers/client_http.h \
    tests/bench/peers/client_libsql.c \
    tests/bench/peers/client_orm.c \
    tests/bench/peers/client_rqlite.c \
    tests/bench/peers/client_sqlite.c \
    tests/bench/peers/client_tcp.c
tests_bench_peers_client_CPPFLAGS = $(AM_CPPFLAGS)
tests_bench_peers_client_LDADD = $(CURL_LIBS) $(CORE_LIBS)
if HAVE_NGHTTP2
tests_bench_peers_client_SOURCES += \
    tests/bench/peers/client_etcd.c \
    tests/bench/peers/client_grpc.c tests/bench/peers/client_grpc.h
tests_bench_peers_client_CPPFLAGS += -DHAVE_NGHTTP2 $(NGHTTP2_CFLAGS)
tests_bench_peers_client_LDADD += $(NGHTTP2_LIBS)
endif

noinst_PROGRAMS += tests/bench/workloads/client
tests_bench_workloads_client_SOURCES = \
    tests/bench/harness.c tests/bench/workloads/client.c tests/bench/workloads/sql.c tests/bench/workloads/sql.h \
    tests/bench/workloads/tpc.c tests/bench/workloads/web.c tests/bench/workloads/works.h
tests_bench_workloads_client_CPPFLAGS = $(AM_CPPFLAGS)
tests_bench_workloads_client_LDADD = $(CORE_LIBS) -lm

if HAVE_LIBPQ
tests_bench_workloads_client_CPPFLAGS += -DHAVE_LIBPQ $(LIBPQ_CFLAGS)
tests_bench_workloads_client_LDADD += $(LIBPQ_LIBS)
tests_bench_peers_client_SOURCES += tests/bench/peers/client_postgresql.c
tests_bench_peers_client_CPPFLAGS += -DHAVE_LIBPQ $(LIBPQ_CFLAGS)
tests_bench_peers_client_LDADD += $(LIBPQ_LIBS)
endif

BENCH_PEERS = \
    tests/bench/peers/dqlite.py \
    tests/bench/peers/etcd.py \
    tests/bench/peers/figures.py \
    tests/bench/peers/flotilla.py \
    tests/bench/peers/godqlite.py \
    tests/bench/peers/hosts.py \
    tests/bench/peers/machine.py \
    tests/bench/peers/peer.py \
    tests/bench/peers/postgresql.py \
    tests/bench/peers/program.py \
    tests/bench/peers/results.py \
    tests/bench/peers/rqlite.py \
    tests/bench/peers/sqlite.py \
    tests/bench/peers/svg.py \
    tests/bench/peers/table.py \
    tests/bench/peers/work.py

BENCH_LARGE = \
    tests/bench/large/client.py \
    tests/bench/large/cluster.py \
    tests/bench/large/data.py \
    tests/bench/large/insert.py \
    tests/bench/large/memory.py \
    tests/bench/large/others.py \
    tests/bench/large/report.py \
    tests/bench/large/room.py \
    tests/bench/large/rounds.py \
    tests/bench/large/run \
    tests/bench/large/statements.py

# A peer's server; only where its library is, and nothing else needs it.
if HAVE_DQLITE
noinst_PROGRAMS += tests/bench/peers/dqlite-node
tests_bench_peers_dqlite_node_SOURCES = tests/bench/peers/dqlite_node.c
tests_bench_peers_dqlite_node_CFLAGS = $(AM_CFLAGS) $(DQLITE_CFLAGS)
tests_bench_peers_dqlite_node_LDADD = $(DQLITE_LIBS)
endif

EXTRA_DIST += tests/bench/README.md tests/bench/encryption tests/bench/history tests/bench/http tests/bench/many tests/bench/programs \
    tests/bench/neighbours tests/bench/requests tests/bench/restore tests/bench/run tests/bench/waits tests/bench/zero-downtime tests/bench/peers/run \
    tests/bench/capacity tests/bench/changes tests/bench/network tests/bench/workloads/schema.py tests/bench/workloads/workloads.py \
    tests/bench/width/cases.py tests/bench/width/clients.py tests/bench/width/run tests/bench/width/stage.py \
    $(BENCH_PEERS) $(BENCH_LARGE)
