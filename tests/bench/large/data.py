"""The test data: one table of made-up words, as large as asked for.

LZ4 makes about two thirds of it. The same seed gives the same file."""
import pathlib
import random
import sqlite3
from collections.abc import Iterator

SCHEMA = "CREATE TABLE record(id INTEGER PRIMARY KEY, name TEXT, place TEXT, note TEXT)"
WORDS = 20000
TEXT_BYTES = 8 << 20  # what notes are cut from
NOTE_BYTES = 100, 250
ROWS_AT_ONCE = 2000
SEED = 1


def vocabulary(chance: random.Random) -> list[str]:
    syllables = [a + b for a in "bdfgklmnprstvz" for b in ("a", "e", "i", "o", "u", "an", "er")]
    return ["".join(chance.choices(syllables, k=chance.randint(1, 4))) for _ in range(WORDS)]


def rows(chance: random.Random) -> Iterator[tuple[str, str, str]]:
    """Without end."""
    words = vocabulary(chance)
    often = [1 / n for n in range(1, WORDS + 1)]  # as in ordinary texts
    text = " ".join(chance.choices(words, often, k=TEXT_BYTES // 6))
    low, high = NOTE_BYTES
    last = len(text) - high
    while True:
        begin = int(chance.random() * last)
        length = low + int(chance.random() * (high - low))
        names = chance.choices(words, k=4)
        yield " ".join(names[:2]), " ".join(names[2:]), text[begin:begin + length]


def make(path: pathlib.Path, size: int) -> None:
    """A database of this many bytes or a little more."""
    db = sqlite3.connect(path, isolation_level=None)
    db.execute("PRAGMA journal_mode = OFF")
    db.execute("PRAGMA synchronous = OFF")
    db.execute(SCHEMA)
    source = rows(random.Random(SEED))
    page_size = db.execute("PRAGMA page_size").fetchone()[0]
    db.execute("BEGIN")
    while db.execute("PRAGMA page_count").fetchone()[0] * page_size < size:
        db.executemany("INSERT INTO record(name, place, note) VALUES (?, ?, ?)",
                       (next(source) for _ in range(ROWS_AT_ONCE)))
    db.execute("COMMIT")
    db.close()
