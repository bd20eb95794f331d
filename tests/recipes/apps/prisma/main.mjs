import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Prisma } from "./generated/index.js";
// PRINTED 1

async function work(times) {
  for (let i = 0; i < times; i++) {
    await prisma.$transaction(async (tx) => {
      const { n } = await tx.counter.findFirst();
      await sleep(2);
      await tx.counter.update({ where: { id: 1 }, data: { n: n + 1 } });
    }).then(() => console.log("ok"), (error) => console.log("failed:", error.message.replace(/\s+/g, " ")));
  }
}

if (process.argv[2] === "migrate") {
  await prisma.$executeRaw`CREATE TABLE counter(id INTEGER PRIMARY KEY, n INTEGER)`;
  console.log(`Prisma ${Prisma.prismaVersion.client}, Node ${process.versions.node}`);
} else {
  await prisma.counter.findFirst();
  console.log("ready");
  const times = Number(readFileSync(0, "utf8"));
  await Promise.all([1, 2, 3, 4].map(() => work(times)));
}
await prisma.$disconnect();
