// drizzle-orm: migrations, relational queries, batches and nested transactions.
import fs from "node:fs";
import { eq, sql, TransactionRollbackError } from "drizzle-orm";
import { drizzle } from "drizzle-orm/libsql";
import { migrate } from "drizzle-orm/libsql/migrator";
import { authToken, observe } from "./observe.mjs";
import * as schema from "./shop_schema.mjs";

const { customer, line, product, purchase } = schema;

// The folder as it was before its second migration, which rebuilds a table that others refer to.
const journal = JSON.parse(fs.readFileSync("drizzle/meta/_journal.json"));
journal.entries.pop();
fs.cpSync("drizzle", "drizzle-before", { recursive: true });
fs.writeFileSync("drizzle-before/meta/_journal.json", JSON.stringify(journal));

await observe(async (url, see) => {
  const db = drizzle({ connection: { url, authToken }, schema });
  const add = (to, name) => to.insert(customer).values({ name, cents: 10 });
  const names = async (from) =>
    (await from.select().from(customer).orderBy(customer.id)).map((row) => row.name);
  async function migrated(migrationsFolder) {
    await migrate(db, { migrationsFolder });
    return (await db.get(sql`SELECT count(*) AS n FROM __drizzle_migrations`)).n;
  }

  await see("first migration", () => migrated("drizzle-before"));
  await see("returning", () => add(db, "ann").returning());
  await see("batch", async () => (await db.batch([
    db.insert(product).values({ id: 1, price: 3, stock: 5 }),
    db.insert(purchase).values({ id: "p", customer: 1, total: 6 }),
    db.insert(line).values({ purchase: "p", product: 1, quantity: 2 }),
    db.select({ total: purchase.total }).from(purchase)])).at(-1));
  await see("second migration", () => migrated("drizzle"));
  await see("no migration left", () => migrated("drizzle"));
  await see("relations", () => db.query.customer.findMany({
    columns: { name: true },
    with: {
      purchases: { columns: { id: true }, with: { lines: { columns: { quantity: true } } } },
    },
  }));
  await see("migrated constraint", () => db.update(customer).set({ cents: -1 }));

  await see("nested transactions", async () => {
    const inside = await db.transaction(async (outer) => {
      const [{ id }] = await add(outer, "bob").returning();
      await outer.transaction(async (middle) => {
        await add(middle, `after ${id}`);
        await middle.transaction(async (inner) => {
          await add(inner, "undone");
          inner.rollback();
        }).catch((error) => {
          if (!(error instanceof TransactionRollbackError)) throw error;
        });
      });
      await see("error in a nested transaction", () => outer.transaction(async (middle) => {
        await add(middle, "undone too");
        await add(middle, "ann");
      }));
      return [await names(outer), await names(db)];
    });
    return [...inside, await names(db)];
  });
  await see("failed transaction", () => db.transaction(async (outer) => {
    await outer.transaction((inner) => add(inner, "released, then undone"));
    await outer.insert(purchase).values({ id: "q", customer: 99, total: 0 });
  }));
  await see("cascade", async () => {
    await db.delete(customer).where(eq(customer.name, "ann"));
    return [await names(db), await db.$count(purchase), await db.$count(line)];
  });
  db.$client.close();
});
