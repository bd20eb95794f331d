"""The results as Markdown, for doc/reference/performance.md."""
from typing import Any

import figures
from statements import STATEMENTS

MB = 1 << 20
COSTS = ("size", "statement", "plain SQLite, s", "Flotilla, s", "ratio", "client, MB: plain",
         "Flotilla", "daemon on its node, MB", "the others", "replicas equal after, s")
OTHERS = ("size", "meanwhile", "leader's node, ms: p50", "p99", "max", "a follower's: p50", "p99",
          "max", "errors", "elections")


def lines(columns: tuple[str, ...], texts: int, rows: list[list[str]]) -> list[str]:
    """A table; the first columns are texts, the others numbers."""
    rule = ["---"] * texts + ["---:"] * (len(columns) - texts)
    return ["| " + " | ".join(columns) + " |", "|" + "|".join(rule) + "|",
            *("| " + " | ".join(row) + " |" for row in rows)]


def spread(values: list[float], digits: int = 2) -> str:
    """The median, and the range if there is one."""
    middle = f"{figures.median(values):.{digits}f}"
    if len(values) == 1:
        return middle
    return f"{middle} [{min(values):.{digits}f}..{max(values):.{digits}f}]"


def megabytes(values: list[float]) -> str:
    return f"{max(values) / MB:.0f}"


def measured(size: dict[str, Any], name: str, side: str) -> list[dict[str, Any]]:
    """In each round; those in which it failed with either are left out."""
    return [r[name][side] for r in size["rounds"]
            if not r[name]["plain"]["error"] and not r[name]["flotilla"]["error"]]


def costs_of(size: dict[str, Any], name: str) -> list[str]:
    plain, flotilla = (measured(size, name, side) for side in ("plain", "flotilla"))
    if not flotilla:
        return [size["name"], name, "-", "failed", *["-"] * (len(COSTS) - 4)]
    node = size["node"]
    seconds = [[r["seconds"] for r in side] for side in (plain, flotilla)]
    return [size["name"], name, *map(spread, seconds),
            f"{figures.ratio(seconds[1], seconds[0]):.2f}",
            *(megabytes([r["peak_bytes"] for r in side]) for side in (plain, flotilla)),
            megabytes([r["node_peak_bytes"][node] for r in flotilla]),
            megabytes([n for r in flotilla for k, n in r["node_peak_bytes"].items() if k != node]),
            spread([r["equal_s"] for r in flotilla])]


def others_of(size: dict[str, Any], what: str, results: list[dict[str, Any]],
              elections: str) -> list[str]:
    cells = []
    for who in ("leader", "follower"):
        ms = [n for r in results for n in r[who]["ms"]]
        cells += [f"{figures.quantile(ms, q):.1f}" if ms else "-" for q in (0.5, 0.99, 1)]
    errors = sum(len(r[who]["errors"]) for r in results for who in ("leader", "follower"))
    return [size["name"], what, *cells, str(errors), elections]


def others_rows(size: dict[str, Any]) -> list[list[str]]:
    rows = [others_of(size, "nothing", [size["idle"]], "-")]
    rows.append(others_of(size, "all of these, plain SQLite", [
        r[s.name]["plain"]["others"] for r in size["rounds"] for s in STATEMENTS], "-"))
    for s in STATEMENTS:
        results = [r[s.name]["flotilla"] for r in size["rounds"]]
        rows.append(others_of(size, s.name, [r["others"] for r in results],
                              str(sum(r["elections"] for r in results))))
    return rows


def markdown(sizes: list[dict[str, Any]]) -> list[str]:
    return [*lines(COSTS, 2, [costs_of(size, s.name) for size in sizes for s in STATEMENTS]), "",
            *lines(OTHERS, 2, [row for size in sizes for row in others_rows(size)])]


def failures(size: dict[str, Any]) -> list[str]:
    """Everything that should not have happened."""
    found = []
    for number, results in enumerate(size["rounds"], 1):
        for name, sides in results.items():
            where = f"{size['name']}, round {number}, {name}"
            found += [f"{where}, {side}: {r['error']}" for side, r in sides.items() if r["error"]]
            found += [f"{where}: node {n} was restarted" for n in sides["flotilla"]["restarted"]]
            found += [f"{where}, {side}, a small insert on the {who}'s node: {error}"
                      for side, r in sides.items() for who, o in r["others"].items()
                      for error in sorted(set(o["errors"]))]
    return found
