# S seconds of faults on N nodes; or H hours of them, in rounds: see README.md.

S = 60
N = 3
H = 1
check-chaos: all
	$(run_python) $(srcdir)/tests/chaos/chaos.py --seconds '$(S)' --nodes '$(N)' \
	    $(if $(RTT),--rtt '$(RTT)') $(if $(SEED),--seed '$(SEED)')
soak: all
	$(run_python) $(srcdir)/tests/chaos/soak.py --hours '$(H)' --nodes '$(N)' \
	    $(if $(SEED),--seed '$(SEED)')
.PHONY: check-chaos soak

EXTRA_DIST += tests/chaos
