"""Tables, first rows and consistency conditions, in SQL that both systems take. Sizes are those of works.h:
a tenth of the specifications' rows for each branch and warehouse. A condition selects what is wrong."""


def n(count: int, name: str = "i") -> str:
    return f"(WITH RECURSIVE r({name}) AS (SELECT 1 UNION ALL SELECT {name} + 1 FROM r WHERE {name} < {count}) SELECT * FROM r) {name}_"


def text(size: int) -> str:
    return f"substr(i || '{'plain words fill this column ' * 20}', 1, {size})"


WD = f"{n(4, 'w')}, {n(10, 'd')}"
TABLES = {
    "tpcb": f"""
CREATE TABLE branch(id INTEGER PRIMARY KEY, balance BIGINT);
CREATE TABLE teller(id INTEGER PRIMARY KEY, branch INT, balance BIGINT);
CREATE TABLE account(id INTEGER PRIMARY KEY, branch INT, balance BIGINT, filler TEXT);
CREATE TABLE ledger(teller INT, branch INT, account INT, delta INT, at TIMESTAMP);
INSERT INTO branch SELECT i, 0 FROM {n(12)};
INSERT INTO teller SELECT i, (i + 9) / 10, 0 FROM {n(120)};
INSERT INTO account SELECT i, (i + 9999) / 10000, 0, {text(84)} FROM {n(120000)};""",
    "tpcc": f"""
CREATE TABLE warehouse(id INTEGER PRIMARY KEY, tax INT, ytd BIGINT, data TEXT);
CREATE TABLE district(w INT, id INT, tax INT, ytd BIGINT, next_o INT, data TEXT, PRIMARY KEY(w, id));
CREATE TABLE customer(w INT, d INT, id INT, surname INT, bad INT, discount INT, balance BIGINT, paid BIGINT, payments INT,
                      deliveries INT, data TEXT, PRIMARY KEY(w, d, id));
CREATE TABLE history(cw INT, cd INT, customer INT, w INT, d INT, amount INT, at TIMESTAMP);
CREATE TABLE orders(w INT, d INT, id INT, customer INT, carrier INT, lines INT, at TIMESTAMP, PRIMARY KEY(w, d, id));
CREATE TABLE new_order(w INT, d INT, o INT, PRIMARY KEY(w, d, o));
CREATE TABLE line(w INT, d INT, o INT, k INT, item INT, supplier INT, quantity INT, amount INT, delivered TIMESTAMP, data TEXT,
                  PRIMARY KEY(w, d, o, k));
CREATE TABLE item(id INTEGER PRIMARY KEY, price INT, data TEXT);
CREATE TABLE stock(w INT, item INT, quantity INT, ytd INT, sales INT, remote INT, data TEXT, PRIMARY KEY(w, item));
INSERT INTO warehouse SELECT i, 10, 3000000, {text(70)} FROM {n(4)};
INSERT INTO district SELECT w, i, 10, 300000, 301, {text(70)} FROM {n(4, 'w')}, {n(10)};
INSERT INTO customer SELECT w, d, i, i % 100, i % 10 / 9, i % 50, -1000, 1000, 1, 0, {text(500)} FROM {WD}, {n(300)} ORDER BY 1, 2, 3;
INSERT INTO history SELECT w, d, id, w, d, 1000, CURRENT_TIMESTAMP FROM customer;
INSERT INTO orders SELECT w, d, id, id * 7 % 300 + 1, CASE WHEN id <= 210 THEN 1 END, 5 + id % 11, CURRENT_TIMESTAMP FROM customer;
INSERT INTO new_order SELECT w, d, id FROM orders WHERE carrier IS NULL;
INSERT INTO line SELECT w, d, id, i, (id * 7919 + i * 613 + d * 97) % 10000 + 1, w, 5, CASE WHEN id <= 210 THEN 0 ELSE id * i END,
    CASE WHEN id <= 210 THEN at END, {text(24)} FROM orders, {n(15)} WHERE i <= lines ORDER BY 1, 2, 3, 4;
INSERT INTO item SELECT i, 100 + i * 37 % 9900, {text(70)} FROM {n(10000)};
INSERT INTO stock SELECT w, i, 10 + i * 31 % 91, 0, 0, 0, {text(280)} FROM {n(4, 'w')}, {n(10000)} ORDER BY 1, 2;
CREATE INDEX by_surname ON customer(w, d, surname, id);
CREATE INDEX by_customer ON orders(w, d, customer, id);""",
    "web": f"""
CREATE TABLE person(id INTEGER PRIMARY KEY, seen INT, name TEXT);
CREATE TABLE post(id INTEGER PRIMARY KEY, comments INT, body TEXT);
CREATE TABLE comment(id SERIAL PRIMARY KEY, post INT, person INT, body TEXT);
CREATE INDEX by_post ON comment(post, id);
INSERT INTO person SELECT i, 0, {text(60)} FROM {n(2000)};
INSERT INTO post SELECT i, 2, {text(200)} FROM {n(10000)};
INSERT INTO comment(post, person, body) SELECT i * 7919 % 10000 + 1, i % 2000 + 1, {text(60)} FROM {n(20000)};""",
    "queue": f"""
CREATE TABLE job(id SERIAL PRIMARY KEY, state INT, claims INT, payload TEXT);
CREATE INDEX waiting ON job(id) WHERE state = 0;
-- Without finished jobs, ANALYZE would talk SQLite out of the index.
INSERT INTO job(state, claims, payload) SELECT 2, 1, {text(40)} FROM {n(20000)};
INSERT INTO job(state, claims, payload) SELECT 0, 0, {text(40)} FROM {n(1000)};""",
}

# Must equal the commits that the clients were told of.
TALLY = {"tpcb": "SELECT count(*) FROM ledger", "tpcc": "SELECT count(*) - 12000 FROM orders",
         "web": "SELECT count(*) - 20000 FROM comment", "queue": "SELECT count(*) - 20000 FROM job WHERE state = 2"}

OF_DISTRICT = "WHERE w = x.w AND d = x.id"
OF_ORDER = "WHERE w = x.w AND d = x.d AND o = x.id"
DELIVERED = ("SELECT o.w, o.d, customer, -amount FROM orders o JOIN line l ON l.w = o.w AND l.d = o.d AND l.o = o.id "
             "WHERE delivered IS NOT NULL")
CONDITIONS = {
    "tpcb": [f"(SELECT id, balance FROM {t} WHERE balance <> 0 UNION ALL SELECT {t}, -delta FROM ledger) x GROUP BY id HAVING sum(balance) <> 0"
             for t in ("branch", "teller", "account")],
    "tpcc": [  # the specification's 1 to 12; 11 with the deliveries made since
        "warehouse x WHERE ytd <> (SELECT sum(ytd) FROM district WHERE w = x.id)",
        f"district x WHERE next_o - 1 <> (SELECT max(id) FROM orders {OF_DISTRICT}) OR next_o - 1 <> (SELECT max(o) FROM new_order {OF_DISTRICT})",
        "new_order GROUP BY w, d HAVING max(o) - min(o) + 1 <> count(*)",
        f"district x WHERE (SELECT sum(lines) FROM orders {OF_DISTRICT}) <> (SELECT count(*) FROM line {OF_DISTRICT})",
        f"orders x WHERE (carrier IS NULL) <> EXISTS (SELECT 1 FROM new_order {OF_ORDER})",
        f"orders x WHERE lines <> (SELECT count(*) FROM line {OF_ORDER})",
        f"orders x WHERE EXISTS (SELECT 1 FROM line {OF_ORDER} AND (delivered IS NULL) <> (carrier IS NULL))",
        "warehouse x WHERE ytd <> (SELECT sum(amount) FROM history WHERE w = x.id)",
        f"district x WHERE ytd <> (SELECT sum(amount) FROM history {OF_DISTRICT})",
        f"(SELECT w, d, id, balance FROM customer UNION ALL SELECT cw, cd, customer, amount FROM history UNION ALL {DELIVERED}) x "
        "GROUP BY w, d, id HAVING sum(balance) <> 0",
        f"district x WHERE (SELECT count(*) FROM orders {OF_DISTRICT}) - (SELECT count(*) FROM new_order {OF_DISTRICT}) "
        f"<> 210 + (SELECT sum(deliveries) FROM customer {OF_DISTRICT})",
        f"(SELECT w, d, id, balance + paid AS v FROM customer UNION ALL {DELIVERED}) x GROUP BY w, d, id HAVING sum(v) <> 0"],
    "web": ["post x WHERE comments <> (SELECT count(*) FROM comment WHERE post = x.id)"],
    "queue": ["job WHERE claims <> CASE WHEN state = 0 THEN 0 ELSE 1 END"],
}
