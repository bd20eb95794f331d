/* Like TPC-B and TPC-C: money in cents, surnames as numbers, no keying or thinking times. */
#include <stdlib.h>

#include "tests/bench/workloads/works.h"

bool work_tpcb(void)
{
    long a = pick(1, ACCOUNTS), t = pick(1, BRANCHES * 10L), b = pick(1, BRANCHES), delta = pick(-5000, 5000);

    sql_begin_write();
    QUERY("UPDATE account SET balance = balance + $1 WHERE id = $2", delta, a);
    QUERY("SELECT balance FROM account WHERE id = $1", a);
    QUERY("UPDATE teller SET balance = balance + $1 WHERE id = $2", delta, t);
    QUERY("UPDATE branch SET balance = balance + $1 WHERE id = $2", delta, b);
    QUERY("INSERT INTO ledger VALUES ($1, $2, $3, $4, CURRENT_TIMESTAMP)", t, b, a, delta);
    sql_run("COMMIT");
    return true;
}

static int by_value(const void *a, const void *b)
{
    return (int)(*(const long *)a - *(const long *)b);
}

static long other_warehouse(long w)
{
    return (w + pick(0, WAREHOUSES - 2)) % WAREHOUSES + 1;
}

static long some_customer(long w, long d)
{
    int n;

    if (pick(1, 100) > 60) {
        return skewed(127, 1, CUSTOMERS);
    }
    n = QUERY("SELECT id FROM customer WHERE w = $1 AND d = $2 AND surname = $3 ORDER BY id", w, d, skewed(31, 0, 99));
    return cell[n / 2][0];
}

/* One in a hundred names an item that does not exist, and is rolled back. */
static bool new_order(long w, long d)
{
    long customer = skewed(127, 1, CUSTOMERS), n = pick(5, 15), items[15] = {0}, o;

    for (int i = 0; i < n; i++) {
        items[i] = skewed(1023, 1, ITEMS);
    }
    qsort(items, (size_t)n, sizeof *items, by_value); /* against deadlocks */
    if (pick(1, 100) == 1) {
        items[n - 1] = ITEMS + 1;
    }
    sql_begin_write();
    QUERY("SELECT tax, discount, bad FROM warehouse h, customer c WHERE h.id = $1 AND w = $1 AND d = $2 AND c.id = $3",
          w, d, customer);
    QUERY("UPDATE district SET next_o = next_o + 1 WHERE w = $1 AND id = $2 RETURNING next_o - 1, tax", w, d);
    o = cell[0][0];
    QUERY("INSERT INTO orders VALUES ($1, $2, $3, $4, NULL, $5, CURRENT_TIMESTAMP)", w, d, o, customer, n);
    QUERY("INSERT INTO new_order VALUES ($1, $2, $3)", w, d, o);
    for (int i = 0; i < n; i++) {
        long from = pick(1, 100) == 1 ? other_warehouse(w) : w, quantity = pick(1, 10), amount;

        if (QUERY("SELECT price, data FROM item WHERE id = $1", items[i]) == 0) {
            sql_run("ROLLBACK");
            return false;
        }
        amount = cell[0][0] * quantity;
        QUERY("UPDATE stock SET quantity = quantity - $3 + CASE WHEN quantity - $3 < 10 THEN 91 ELSE 0 END, "
              "ytd = ytd + $3, sales = sales + 1, remote = remote + $4 WHERE w = $1 AND item = $2 "
              "RETURNING quantity, data", from, items[i], quantity, from != w);
        QUERY("INSERT INTO line VALUES ($1, $2, $3, $4, $5, $6, $7, $8, NULL, 'twenty-four letters here')",
              w, d, o, i + 1, items[i], from, quantity, amount);
    }
    sql_run("COMMIT");
    return true;
}

/* The hottest row comes last. */
static void payment(long w, long d)
{
    long cw = pick(1, 100) > 85 ? other_warehouse(w) : w, cd = cw == w ? d : pick(1, 10);
    long amount = pick(100, 500000), id;

    sql_begin_write();
    id = some_customer(cw, cd);
    QUERY("UPDATE customer SET balance = balance - $4, paid = paid + $4, payments = payments + 1, "
          "data = CASE WHEN bad = 1 THEN substr($4 || ' ' || data, 1, 500) ELSE data END "
          "WHERE w = $1 AND d = $2 AND id = $3 RETURNING balance", cw, cd, id, amount);
    QUERY("INSERT INTO history VALUES ($1, $2, $3, $4, $5, $6, CURRENT_TIMESTAMP)", cw, cd, id, w, d, amount);
    QUERY("UPDATE district SET ytd = ytd + $3 WHERE w = $1 AND id = $2 RETURNING data", w, d, amount);
    QUERY("UPDATE warehouse SET ytd = ytd + $2 WHERE id = $1 RETURNING data", w, amount);
    sql_run("COMMIT");
}

static void order_status(long w, long d)
{
    long id;

    sql_run("BEGIN");
    id = some_customer(w, d);
    QUERY("SELECT balance FROM customer WHERE w = $1 AND d = $2 AND id = $3", w, d, id);
    QUERY("SELECT id, carrier FROM orders WHERE w = $1 AND d = $2 AND customer = $3 ORDER BY id DESC LIMIT 1", w, d, id);
    QUERY("SELECT item, quantity, amount, delivered FROM line WHERE w = $1 AND d = $2 AND o = $3", w, d, cell[0][0]);
    sql_run("COMMIT");
}

static void delivery(long w, long carrier)
{
    sql_begin_write();
    for (long d = 1; d <= 10; d++) {
        long o, id, sum = 0;
        int n = QUERY("DELETE FROM new_order WHERE w = $1 AND d = $2 AND o = (SELECT o FROM new_order "
                      "WHERE w = $1 AND d = $2 ORDER BY o LIMIT 1 FOR UPDATE) RETURNING o", w, d);

        if (n == 0) {
            continue;
        }
        o = cell[0][0];
        QUERY("UPDATE orders SET carrier = $4 WHERE w = $1 AND d = $2 AND id = $3 RETURNING customer", w, d, o, carrier);
        id = cell[0][0];
        n = QUERY("UPDATE line SET delivered = CURRENT_TIMESTAMP WHERE w = $1 AND d = $2 AND o = $3 RETURNING amount",
                  w, d, o);
        for (int i = 0; i < n; i++) {
            sum += cell[i][0];
        }
        QUERY("UPDATE customer SET balance = balance + $4, deliveries = deliveries + 1 "
              "WHERE w = $1 AND d = $2 AND id = $3", w, d, id, sum);
    }
    sql_run("COMMIT");
}

static void stock_level(long w, long d)
{
    QUERY("SELECT next_o FROM district WHERE w = $1 AND id = $2", w, d);
    QUERY("SELECT count(DISTINCT s.item) FROM line l CROSS JOIN stock s WHERE l.w = $1 AND d = $2 AND o >= $3 - 20 "
          "AND o < $3 AND s.w = $1 AND s.item = l.item AND s.quantity < $4", w, d, cell[0][0], pick(10, 20));
}

bool work_tpcc(void)
{
    long percent = pick(1, 100), w = client_number % WAREHOUSES + 1, d = pick(1, 10);

    if (percent <= 45) {
        return new_order(w, d);
    }
    (percent <= 88 ? payment : percent <= 92 ? order_status : percent <= 96 ? delivery : stock_level)(w, d);
    return false;
}
