// Prisma, with @prisma/adapter-libsql as it comes and with the subclass of doc/guides/clients.md.
// The test takes adapter.mjs from that page, and runs `prisma generate`.
import fs from "node:fs";
import { createClient } from "@libsql/client";
import { PrismaLibSql } from "@prisma/adapter-libsql";
import { Adapter } from "./adapter.mjs";
import { PrismaClient } from "./generated/index.js";
import { authToken, observe } from "./observe.mjs";

// What an application can tell errors by: Prisma's code, and what its adapter made of it.
function describe(error) {
  const cause = error.meta?.driverAdapterError?.cause ?? error.cause;
  if (!cause?.kind) throw error;
  return [error.code, cause.kind, ...(cause.constraint?.fields ?? [])];
}

async function queries(db, see) {
  await see("migrated", () => db.post.findMany({ select: { title: true } }));
  await see("nested create", () => db.user.create({
    data: {
      email: "ann@example.org", credit: 2n ** 50n, joined: new Date(86400000),
      picture: Uint8Array.of(0, 255), posts: { create: [{ title: "one", score: 1.5 }] },
    },
    include: { posts: true },
  }));
  await see("list of writes", () => db.$transaction([
    db.post.createMany({ data: [{ title: "two", authorId: 2 }, { title: "three", authorId: 2 }] }),
    db.post.updateMany({ where: { authorId: 2 }, data: { score: { increment: 1 } } })]));
  await see("transaction", () => db.$transaction(async (tx) => {
    const credit = await tx.post.count();
    const { id } = await tx.user.create({ data: { email: "bob@example.org", credit } });
    return tx.user.findUnique({ where: { id }, select: { id: true, credit: true } });
  }));
  await see("aggregate", () => db.post.aggregate({ _sum: { score: true } }));
}

async function errors(db, see, adapter) {
  const failing = {
    "unique": (to) => to.user.create({ data: { email: "ann@example.org" } }),
    "primary key": (to) => to.user.create({ data: { id: 1, email: "new@example.org" } }),
    "foreign key": (to) => to.post.create({ data: { title: "lost", authorId: 99 } }),
    "not null": (to) => to.post.create({ data: { title: null, authorId: 1 } }),
    "no table": (to) => to.missing.findMany(),
  };
  for (const [name, fail] of Object.entries(failing)) {
    await see(`${adapter}: ${name}`, () => fail(db));
    await see(`${adapter}: ${name} in a transaction`, () => db.$transaction(async (tx) => {
      await tx.post.deleteMany();
      await fail(tx);
    }));
  }
}

await observe(async (url, see) => {
  const client = createClient({ url, authToken });
  for (const name of ["1_users", "2_credit"]) {
    const script = fs.readFileSync(`prisma/${name}.sql`, "utf8");
    await client.executeMultiple(`PRAGMA foreign_keys=OFF; BEGIN IMMEDIATE; ${script}; COMMIT`);
  }
  client.close();

  // Prisma's own limits of 2 and 5 s are too short for a busy machine.
  const transactionOptions = { maxWait: 30000, timeout: 30000 };
  const [stock, manual] = [PrismaLibSql, Adapter].map((Kind) =>
    new PrismaClient({ adapter: new Kind({ url, authToken }), transactionOptions }));
  await queries(stock, see);
  await errors(stock, see, "stock");
  await errors(manual, see, "manual");
  await see("write on an old snapshot", () => manual.$transaction(async (tx) => {
    await tx.post.count();
    await stock.user.updateMany({ data: { active: false } });
    await tx.post.deleteMany();
  }).catch((error) => error.message.match(/SQLITE_\w+/)?.[0]));
  await see("cascade", async () => {
    await manual.user.delete({ where: { email: "ann@example.org" } });
    return manual.post.findMany({ select: { title: true } });
  });
  await stock.$disconnect();
  await manual.$disconnect();
}, describe);
