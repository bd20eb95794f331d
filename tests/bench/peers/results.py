"""What was measured: for each row and peer, one measurement a round."""
import figures
from work import Row


class Results:
    def __init__(self, peers):
        self.peers = peers
        self.rows = []
        self.measured = {}  # (row's key, peer's name): [measurement, …]
        self.facts = {}

    def row(self, row):
        if row.key not in [r.key for r in self.rows]:
            self.rows.append(row)

    def add(self, row, peer, measurement):
        self.row(row)
        self.measured.setdefault((row.key, peer.name), []).append(measurement)

    def of(self, row, name, figure="value"):
        """The rounds' values; [] where the row does not apply."""
        return [m[figure] for m in self.measured.get((row.key, name), []) if figure in m]

    def median(self, row, name):
        values = self.of(row, name)
        return figures.median(values) if values else None

    def ratio(self, row, name, other):
        return figures.ratio(self.of(row, name), self.of(row, other))

    def over(self, row: Row, name: str, key: str) -> float | None:
        """A peer's ratio to its own value in another row."""
        others = [m["value"] for m in self.measured.get((key, name), [])]
        ratio: float | None = figures.ratio(self.of(row, name), others)
        return ratio

    def total(self, row, name, figure):
        return sum(self.of(row, name, figure))

    def ranking(self, row):
        """Names of the peers with the row's guarantee, the best first. Another build of
        Flotilla does not compete."""
        medians = {p.name: self.median(row, p.name) for p in self.peers
                   if row.guarantee(p) and self.of(row, p.name) and p.name != "beside"}
        return figures.rank(medians, row.more_is_better)

    def document(self):
        """For JSON."""
        return dict(self.facts, rows=[
            {"key": r.key, "title": r.title, "unit": r.unit, "more_is_better": r.more_is_better,
             "ranking": self.ranking(r),
             "peers": {p.name: self.measured[r.key, p.name] for p in self.peers
                       if (r.key, p.name) in self.measured}} for r in self.rows])
