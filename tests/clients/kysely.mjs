// @libsql/kysely-libsql, which brings a much older @libsql/client of its own.
import { LibsqlDialect } from "@libsql/kysely-libsql";
import { Kysely, Migrator } from "kysely";
import { authToken, observe } from "./observe.mjs";

const migrations = {
  "1_person": {
    up: (db) => db.schema.createTable("person")
      .addColumn("id", "integer", (column) => column.primaryKey().autoIncrement())
      .addColumn("name", "text", (column) => column.notNull().unique()).execute(),
  },
  "2_pet": {
    up: (db) => db.schema.createTable("pet").addColumn("name", "text")
      .addColumn("owner", "integer", (column) => column.references("person.id")).execute(),
    down: (db) => db.schema.dropTable("pet").execute(),
  },
};

function outcome({ error, results }) {
  if (error) throw error;
  return results.map((result) => `${result.migrationName} ${result.direction} ${result.status}`);
}

await observe(async (url, see) => {
  const db = new Kysely({ dialect: new LibsqlDialect({ url, authToken }) });
  const migrator = new Migrator({ db, provider: { getMigrations: async () => migrations } });
  const add = (to, name) => to.insertInto("person").values({ name }).executeTakeFirstOrThrow();

  await see("migrate", async () => outcome(await migrator.migrateToLatest()));
  await see("no migration left", async () => outcome(await migrator.migrateToLatest()));
  await see("introspection", async () => (await db.introspection.getTables()).map(
    ({ name, columns }) => [name, ...columns.map((column) => column.name)]));
  await see("insert", () => add(db, "ann"));
  await see("transaction", () => db.transaction().execute(async (tx) => {
    const { insertId } = await add(tx, "bob");
    await tx.insertInto("pet").values({ name: "rex", owner: insertId }).execute();
    return tx.selectFrom("pet").selectAll().execute();
  }));
  await see("failed transaction", () => db.transaction().execute(async (tx) => {
    await add(tx, "undone");
    await add(tx, "ann");
  }));
  await see("foreign key", () => db.deleteFrom("person").execute());
  await see("join", () => db.selectFrom("person").leftJoin("pet", "owner", "id")
    .select(["person.name", "pet.name as pet"]).orderBy("id").execute());
  await see("migrate down", async () => outcome(await migrator.migrateDown()));
  await db.destroy();
});
