// @tursodatabase/serverless: version 3, with a cursor for every statement.
import { connect } from "@tursodatabase/serverless";
import { createClient } from "@tursodatabase/serverless/compat";
import { authToken, observe } from "./observe.mjs";

await observe(async (url, see) => {
  const db = connect({ url, authToken });
  const insert = "INSERT INTO item(name, stock) VALUES (?, ?)";
  const stock = async (from) =>
    (await from.all("SELECT stock FROM item ORDER BY id")).map((row) => row.stock);

  await see("exec", () => db.exec(`
    CREATE TABLE item(id INTEGER PRIMARY KEY, name TEXT UNIQUE, stock INTEGER);
    INSERT INTO item VALUES (1, 'tea', 40)`));
  await see("run", () => db.run(insert, "jam", 2));
  await see("prepare", async () => {
    const statement = await db.prepare("SELECT name, stock FROM item WHERE id = :id");
    return [statement.columns(), await statement.get({ id: 2 }), await statement.get({ id: 9 })];
  });
  await see("values", async () => {
    const statement = await db.prepare("SELECT ?, ?, ?, ?, ?");
    return statement.raw().safeIntegers().get([null, 2n ** 63n - 1n, 2.5, "ü", Buffer.of(0, 255)]);
  });
  await see("iterate", async () => {
    const statement = await db.prepare(`WITH RECURSIVE n(i) AS
      (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 5000) SELECT i FROM n`);
    let sum = 0;
    for await (const { i } of statement.iterate()) sum += i;
    return sum;
  });
  await see("unique", () => db.run(insert, "tea", 0));
  await see("no table", () => db.prepare("SELECT * FROM missing"));
  await see("error after a row", () =>
    db.all("SELECT abs(-9223372036854775806 - id) FROM item ORDER BY id"));
  await see("batch", async () => {
    const [written, read] = await db.batch(
      [{ sql: insert, args: ["oil", 7] }, "SELECT count(*) AS n FROM item"], "immediate");
    return [written.rowsAffected, written.lastInsertRowid, read.rows];
  });
  await see("failed batch", () =>
    db.batch(["DELETE FROM item WHERE id = 3", { sql: insert, args: ["tea", 0] }], "immediate"));

  await see("transaction", async () => {
    const inside = await db.transaction(async () => {
      const [tea] = await stock(db);
      await db.run("UPDATE item SET stock = ? WHERE id = 2", tea / 2);
      return [db.inTransaction, await stock(db)];
    }).immediate();
    return [...inside, db.inTransaction];
  });
  await see("failed transaction", () => db.transaction(async () => {
    await db.run("UPDATE item SET stock = 0");
    await db.run(insert, "tea", 0);
  })());
  await see("after the failures", async () => [db.inTransaction, await stock(db)]);
  await db.close();

  const compatible = createClient({ url, authToken });
  await see("compat", async () =>
    (await compatible.execute("SELECT name FROM item WHERE stock = ?", [20])).rows[0].name);
  compatible.close();
});
