"""The results as text."""
import math
from collections.abc import Iterator

import figures
from results import Results
from work import Row

HEAD = f"{'':18}{'median [min..max]':>30}{'× FULL':>9}{'× Flotilla':>12}"
LATENCY = f"{'p50 ms':>10}{'p99 ms':>9}{'refused':>9}{'unknown':>9}{'errors':>8}"


def number(value, digits):
    return f"{value:.{digits}f}"


def spread(values, digits):
    low, high = number(min(values), digits), number(max(values), digits)
    middle = number(figures.median(values), digits)
    return middle if len(values) == 1 else f"{middle} [{low}..{high}]"


def ratio(value):
    if value is None:
        return "-"
    return f"{value:.3g}" if value < 10 else f"{value:.1f}" if value < 100 else f"{value:.0f}"


def latency(results, row, peer):
    if not results.of(row, peer.name, "p50_us"):
        return ""
    p50, p99 = (figures.median(results.of(row, peer.name, k)) / 1000 for k in ("p50_us", "p99_us"))
    counts = [results.total(row, peer.name, k) for k in ("busy", "unknown", "errors")]
    return f"{p50:>10.2f}{p99:>9.1f}{counts[0]:>9}{counts[1]:>9}{counts[2]:>8}"


def line(results, row, peer):
    values = results.of(row, peer.name)
    if not values:
        return f"  {peer.label:16}{'-':>30}"
    return (f"  {peer.label:16}{spread(values, row.digits):>30}"
            f"{ratio(results.ratio(row, peer.name, 'full')):>9}"
            f"{ratio(results.ratio(row, peer.name, 'flotilla')):>12}"
            + latency(results, row, peer)).rstrip()


def verdict(results, row):
    """Who is first of those with the same guarantee."""
    ranking = results.ranking(row)
    if "flotilla" not in ranking or len(ranking) < 2:
        return ""
    labels = {p.name: p.label for p in results.peers}
    if ranking[0] == "flotilla":
        return f"  first: Flotilla; then {labels[ranking[1]]}"
    best, ours = (results.median(row, n) for n in (ranking[0], "flotilla"))
    times = figures.behind(ours, best, row.more_is_better)
    by = f", {ratio(times)} times better than Flotilla" if math.isfinite(times) else ""
    return f"  first: {labels[ranking[0]]}{by}"


def over_other_rows(results: Results, row: Row) -> Iterator[str]:
    for key, what in row.over:
        ratios = [(p.label, results.over(row, p.name, key)) for p in results.peers]
        shown = [f"{label} {value:.2f}" for label, value in ratios if value is not None]
        if shown:
            yield f"  over {what}: {', '.join(shown)}"


def block(results, row):
    timed = any(results.of(row, p.name, "p50_us") for p in results.peers)
    yield f"{row.title}, {row.unit}"
    yield (HEAD + (LATENCY if timed else "")).rstrip()
    for peer in results.peers:
        yield line(results, row, peer)
    yield from over_other_rows(results, row)
    yield from filter(None, [verdict(results, row), f"  {row.note}" if row.note else ""])
    yield ""


def lines(results):
    for row in results.rows:
        yield from block(results, row)


def summary(results):
    """One line a row: the place of each peer with the same guarantee."""
    ranked = [r for r in results.rows if len(results.ranking(r)) > 1]
    first = [r for r in ranked if results.ranking(r)[0] == "flotilla"]
    if "flotilla" not in [p.name for p in results.peers] or not ranked:
        return
    yield (f"Flotilla is first of those with the same guarantee in {len(first)} of {len(ranked)} "
           "rows")
    for row in ranked:
        ranking = results.ranking(row)
        if ranking[0] != "flotilla":
            place = ranking.index("flotilla") + 1 if "flotilla" in ranking else "no"
            yield f"  {row.title}: {place}. of {len(ranking)}, first is {ranking[0]}"
