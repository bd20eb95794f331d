"""The results as one picture: a panel for each row, a bar for each peer, the
median, with a line from the smallest to the largest. Each panel has a scale of
its own, from 0: the longest bar is that of the largest value, plain NORMAL's
left out, whose bar is cut where it would be many times longer."""
from xml.sax.saxutils import escape

import figures
import table

COLUMNS = 2
WIDTH, BAR, GAP, TITLE = 560, 16, 5, 40
LABEL, VALUE = 120, 100  # left and right of the bars
COLOURS = {"flotilla": "#0b6e4f", "full": "#8a8a8a", "normal": "#c4c4c4", "dqlite": "#e07a1f",
           "go-dqlite": "#f2b27a", "rqlite": "#3a6ea5", "etcd": "#8e5ea2",
           "beside": "#7fb8a4"}
FONT = 'font-family="sans-serif" font-size="12"'


def element(x, y, body, more=""):
    return f'<text x="{x:.1f}" y="{y:.1f}" {FONT} {more}>{escape(body)}</text>'


def bar(results, row, peer, top, scale):
    values = results.of(row, peer.name)
    yield element(LABEL - 8, top + BAR - 4, peer.label, 'text-anchor="end"')
    if not values:
        yield element(LABEL, top + BAR - 4, "-", 'fill="#777"')
        return
    middle = figures.median(values)
    low, end, high = (min(LABEL + v * scale, WIDTH - VALUE)
                      for v in (min(values), middle, max(values)))
    yield (f'<rect x="{LABEL}" y="{top:.1f}" width="{max(end - LABEL, 0.5):.1f}" '
           f'height="{BAR}" fill="{COLOURS.get(peer.name, "#444")}"/>')
    yield (f'<line x1="{low:.1f}" x2="{high:.1f}" y1="{top + BAR / 2:.1f}" '
           f'y2="{top + BAR / 2:.1f}" stroke="#222" stroke-width="1.5"/>')
    cut = "» " if middle * scale > WIDTH - VALUE - LABEL + 1 else ""
    yield element(high + 6, top + BAR - 4, cut + table.number(middle, row.digits))


def panel(results, row):
    """Its parts, with its own left upper corner at 0, 0."""
    most = max((max(results.of(row, p.name), default=0) for p in results.peers
                if p.name != "normal"), default=0)
    scale = (WIDTH - LABEL - VALUE) / most if most > 0 else 0
    better = "more is better" if row.more_is_better else "less is better"
    yield element(8, 16, row.title, 'font-weight="bold"')
    yield element(8, 31, f"{row.unit}, {better}", 'fill="#555"')
    for i, peer in enumerate(results.peers):
        yield from bar(results, row, peer, TITLE + i * (BAR + GAP), scale)


def picture(results):
    height = TITLE + len(results.peers) * (BAR + GAP) + 24
    rows = -(-len(results.rows) // COLUMNS)
    yield ('<?xml version="1.0" encoding="UTF-8"?>\n'
           f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH * COLUMNS}" '
           f'height="{height * rows}"><rect width="100%" height="100%" fill="#fff"/>')
    for i, row in enumerate(results.rows):
        x, y = i % COLUMNS * WIDTH, i // COLUMNS * height
        yield f'<g transform="translate({x},{y})">'
        yield from panel(results, row)
        yield "</g>"
    yield "</svg>\n"


def render(results):
    return "\n".join(picture(results))
