// @libsql/client, which speaks version 2 of the protocol. serverless.mjs has version 3.
import { createClient } from "@libsql/client";
import { openHttp } from "@libsql/hrana-client";
import { authToken, observe } from "./observe.mjs";

const table = (result) => result.rows.map((row) => Array.from(row));
// For errors that each server puts in its own words.
const codeOnly = (error) => error.code;

async function statements(db, see) {
  await see("executeMultiple", async () => {
    await db.executeMultiple(`
      CREATE TABLE account(id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE,
                           cents INTEGER CHECK (cents >= 0));
      CREATE TABLE card(account INTEGER REFERENCES account ON DELETE CASCADE, label TEXT);
      INSERT INTO account VALUES (1, 'ann', 100); -- a comment; with a semicolon
      INSERT INTO card VALUES (1, 'a;b');`);
    return table(await db.execute("SELECT * FROM card"));
  });
  await see("insert", async () => {
    const done = await db.execute("INSERT INTO account(name, cents) VALUES (?, ?)", ["bob", 50]);
    return [done.rowsAffected, done.lastInsertRowid];
  });
  await see("select", async () => {
    const found = await db.execute("SELECT name, cents + 1 AS more FROM account ORDER BY id");
    return [found.columns, found.columnTypes, found.rowsAffected, table(found)];
  });
  await see("returning", async () =>
    table(await db.execute("UPDATE account SET cents = cents + 10 WHERE id = 2 RETURNING cents")));
  await see("named arguments", async () =>
    table(await db.execute("SELECT :a, @b, $c", { a: "x", b: "y", $c: "z" })));

  const failing = {
    "unique": "INSERT INTO account(name) VALUES ('ann')",
    "not null": "INSERT INTO account(name) VALUES (NULL)",
    "check": "UPDATE account SET cents = -1",
    "foreign key": "INSERT INTO card VALUES (99, 'lost')",
    "no table": "SELECT * FROM missing",
    "syntax": "SELEC 1",
  };
  for (const [name, sql] of Object.entries(failing)) await see(name, () => db.execute(sql));
  await see("two statements", () => db.execute("SELECT 1; SELECT 2").catch(codeOnly));
  await see("missing argument", () => db.execute("SELECT ?").catch(codeOnly));
}

async function values(url, see) {
  const db = createClient({ url, authToken, intMode: "bigint" });
  const sent = [null, 2n ** 63n - 1n, -(2n ** 63n), 0.1, 1, "", "ü\u{1F6A2}\"\\\n", "a\0b",
    new Uint8Array([0, 255]), new Uint8Array()];
  await see("values", async () =>
    table(await db.execute(`SELECT ${sent.map(() => "?")}`, sent))[0]);
  await see("a blob of 1 MB", async () => {
    const blob = Buffer.alloc(1e6, "flotilla\xff", "latin1");
    return blob.equals(Buffer.from((await db.execute("SELECT ?", [blob])).rows[0][0]));
  });
  db.close();
}

async function batches(db, see) {
  const insert = (name) => ["INSERT INTO account(name, cents) VALUES (?, 0)", [name]];
  const names = async () => table(await db.execute("SELECT name FROM account ORDER BY id")).flat();
  await see("batch", async () => {
    const done = await db.batch([insert("cy"), insert("di"), "SELECT count(*) FROM account"],
      "write");
    return [done[0].lastInsertRowid, done[1].lastInsertRowid, table(done[2])];
  });
  await see("failed batch", () => db.batch([insert("ed"), insert("ann"), insert("flo")], "write"));
  await see("write in a read batch", () => db.batch(["UPDATE card SET label = label"], "read")
    .then(([done]) => done.rowsAffected, codeOnly));
  await see("after the failed batch", names);
  await see("failed executeMultiple", () => db.executeMultiple(`
    DELETE FROM account WHERE name = 'di'; SELECT * FROM missing; DELETE FROM account`));
  await see("after the failed executeMultiple", names);

  // With foreign keys on, DROP TABLE would delete the cards.
  await see("migrate", async () => {
    await db.migrate([
      `CREATE TABLE new(id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE,
                        cents INTEGER CHECK (cents >= 0), city TEXT)`,
      "INSERT INTO new SELECT *, 'Oslo' FROM account",
      "DROP TABLE account",
      "ALTER TABLE new RENAME TO account"]);
    return table(await db.execute("SELECT city, label FROM account JOIN card ON account = id"));
  });
  await see("failed migrate", () => db.migrate(["DROP TABLE card", "DROP TABLE missing"]));
  await see("foreign key after migrate", () => db.execute("INSERT INTO card VALUES (99, 'lost')"));
}

async function transactions(db, see) {
  const cents = async (from) =>
    table(await from.execute("SELECT cents FROM account WHERE id <= 2 ORDER BY id")).flat();
  async function within(mode, work) {
    const tx = await db.transaction(mode);
    try {
      return await work(tx);
    } finally {
      tx.close();
    }
  }
  for (const mode of ["write", "deferred"]) {
    await see(`${mode} transaction`, () => within(mode, async (tx) => {
      const half = (await cents(tx))[0] / 2;
      await tx.execute({ sql: "UPDATE account SET cents = cents - ? WHERE id = 1", args: [half] });
      await tx.batch([{ sql: "UPDATE account SET cents = cents + ? WHERE id = 2", args: [half] }]);
      const seen = { inside: await cents(tx), outside: await cents(db) };
      await tx.commit();
      return { ...seen, after: await cents(db) };
    }));
  }
  await see("rollback", () => within("write", async (tx) => {
    await tx.executeMultiple("UPDATE account SET cents = 0; DELETE FROM card");
    const inside = await cents(tx);
    await tx.rollback();
    return [inside, await cents(db)];
  }));
  await see("commit after an error", () => within("write", async (tx) => {
    await tx.execute("UPDATE account SET cents = 1 WHERE id = 1");
    await see("error in a transaction", () => tx.execute("UPDATE account SET name = 'same'"));
    await tx.commit();
    return cents(db);
  }));
  await see("read transaction", () => within("read", async (tx) => {
    const before = await cents(tx);
    await db.execute("UPDATE account SET cents = 2 WHERE id = 1");
    const after = await cents(tx);
    await tx.commit();
    return [before, after, await cents(db)];
  }));
  await see("write on an old snapshot", () => within("deferred", async (tx) => {
    await cents(tx);
    await db.execute("UPDATE account SET cents = 3 WHERE id = 1");
    await tx.execute("UPDATE account SET cents = 4 WHERE id = 1");
    await tx.commit();
  }).catch(codeOnly));
  await see("failed commit", () => within("write", async (tx) => {
    await tx.execute("PRAGMA defer_foreign_keys = ON");
    await tx.execute("UPDATE account SET cents = 5 WHERE id = 1");
    await tx.execute("INSERT INTO card VALUES (99, 'lost')");
    await tx.commit();
  }));
  await see("closed without commit", async () => {
    await within("write", (tx) => tx.execute("UPDATE account SET cents = 6 WHERE id = 1"));
    await db.execute("UPDATE account SET cents = cents + 10 WHERE id = 1");
    return cents(db);
  });
}

// Asked for version 3, the library under the client probes for it, and else falls back to 2.
async function probe(url, see) {
  const client = openHttp(url, authToken, undefined, undefined, 3);
  await see("probed version", () => client.getVersion());
  const stream = client.openStream();
  await see("describe", () => stream.describe("SELECT name FROM account WHERE id = :id"));
  stream.closeGracefully();
}

await observe(async (url, see) => {
  const db = createClient({ url, authToken });
  await statements(db, see);
  await values(url, see);
  await batches(db, see);
  await transactions(db, see);
  await probe(url, see);
  db.close();
});
