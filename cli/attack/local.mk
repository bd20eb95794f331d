# Load and faults, and the judge of what the clients saw. The commands are part of cli/flotilla.

attack_sources = \
    cli/attack/cmd_chaos.c cli/attack/cmd_load.c \
    cli/attack/fault.c cli/attack/fault.h cli/attack/fault_node.c \
    cli/attack/load.c cli/attack/load.h \
    cli/attack/load_args.c cli/attack/load_args.h \
    cli/attack/load_client.c cli/attack/load_http.c cli/attack/load_plan.c \
    cli/attack/load_report.c cli/attack/load_sql.c cli/attack/load_verdict.c

noinst_LIBRARIES += cli/checker/libhistory.a
cli_checker_libhistory_a_SOURCES = \
    cli/checker/bank.c \
    cli/checker/check.c cli/checker/check.h \
    cli/checker/convergence.c \
    cli/checker/counter.c \
    cli/checker/graph.c cli/checker/graph.h \
    cli/checker/history.c cli/checker/history.h \
    cli/checker/list_append.c cli/checker/list_append_impl.h \
    cli/checker/list_append_cycles.c \
    cli/checker/list_append_depend.c \
    cli/checker/list_append_versions.c \
    cli/checker/register.c \
    cli/checker/replay.c \
    cli/checker/set.c

# Stands between the nodes of a cluster that is to be cut apart.
proxydir = $(libexecdir)/flotilla
proxy_PROGRAMS = cli/attack/proxy/flotilla-faultproxy
cli_attack_proxy_flotilla_faultproxy_SOURCES = \
    cli/attack/proxy/faultproxy.c cli/attack/proxy/faultproxy.h \
    cli/attack/proxy/commands.c cli/attack/proxy/connect.c cli/attack/proxy/flow.c
cli_attack_proxy_flotilla_faultproxy_LDADD = $(UV_LIBS) $(JANSSON_LIBS)
