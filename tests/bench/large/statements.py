"""What is measured: transactions that grow with the database, in the order of a round.

Each round begins with a database that does not exist. RESTORE makes it from the test data;
UPDATE makes all rows longer, so that VACUUM has something to tidy up."""
from typing import NamedTuple


class Statement(NamedTuple):
    name: str  # in tables
    sql: str  # "": the test data is restored


RESTORE = Statement(".restore", "")
STATEMENTS = (
    RESTORE,
    Statement("CREATE INDEX", "CREATE INDEX record_name ON record(name, place)"),
    Statement("UPDATE", "UPDATE record SET note = note || ' changed'"),
    Statement("VACUUM", "VACUUM"),
)
