# Load and faults, and the judge of what the clients saw. The commands are part of cli/flotilla.

attack_sources = \
    attack/cmd_chaos.c attack/cmd_load.c \
    attack/fault.c attack/fault.h attack/fault_node.c \
    attack/load.c attack/load.h \
    attack/load_args.c attack/load_args.h \
    attack/load_client.c attack/load_http.c attack/load_plan.c \
    attack/load_report.c attack/load_sql.c attack/load_verdict.c

noinst_LIBRARIES += attack/history/libhistory.a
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
