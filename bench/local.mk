# The benchmarks, and the client of bench/run and bench/peers/run.

noinst_PROGRAMS += bench/peers/client bench/peers/wire
bench_peers_wire_LDADD =
bench_peers_client_SOURCES = \
    bench/harness.c bench/harness.h \
    bench/peers/client.c bench/peers/client.h \
    bench/peers/client_demo.c \
    bench/peers/client_disk.c \
    bench/peers/client_dqlite.c \
    bench/peers/client_http.c bench/peers/client_http.h \
    bench/peers/client_libsql.c \
    bench/peers/client_orm.c \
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

noinst_PROGRAMS += bench/workloads/client
bench_workloads_client_SOURCES = \
    bench/harness.c bench/workloads/client.c bench/workloads/sql.c bench/workloads/sql.h \
    bench/workloads/tpc.c bench/workloads/web.c bench/workloads/works.h
bench_workloads_client_CPPFLAGS = $(AM_CPPFLAGS)
bench_workloads_client_LDADD = $(CORE_LIBS) -lm

if HAVE_LIBPQ
bench_workloads_client_CPPFLAGS += -DHAVE_LIBPQ $(LIBPQ_CFLAGS)
bench_workloads_client_LDADD += $(LIBPQ_LIBS)
bench_peers_client_SOURCES += bench/peers/client_postgresql.c
bench_peers_client_CPPFLAGS += -DHAVE_LIBPQ $(LIBPQ_CFLAGS)
bench_peers_client_LDADD += $(LIBPQ_LIBS)
endif

BENCH_PEERS = \
    bench/peers/dqlite.py \
    bench/peers/etcd.py \
    bench/peers/figures.py \
    bench/peers/flotilla.py \
    bench/peers/godqlite.py \
    bench/peers/hosts.py \
    bench/peers/machine.py \
    bench/peers/peer.py \
    bench/peers/postgresql.py \
    bench/peers/program.py \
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

EXTRA_DIST += bench/README.md bench/encryption bench/history bench/http bench/many bench/programs \
    bench/neighbours bench/requests bench/restore bench/run bench/waits bench/zero-downtime bench/peers/run \
    bench/changes bench/network bench/workloads/schema.py bench/workloads/workloads.py \
    bench/width/cases.py bench/width/clients.py bench/width/run bench/width/stage.py \
    $(BENCH_PEERS) $(BENCH_LARGE)
