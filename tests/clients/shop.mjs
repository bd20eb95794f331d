// A shop on Drizzle: `node shop.mjs URL BUYERS`. The buyers order at the same time until the
// standard input ends. Balances and stock are read, computed here and written back, so that a lost
// update or half a transaction shows in the books.
//
// It prints lines of JSON: the books at the start, one line for each order, the books at the end.
// An order's outcome is one of:
//
//   acknowledged   COMMIT succeeded
//   declined       the shop rolled it back: the customer cannot pay
//   refused        it failed before COMMIT, or with a code that means "not written"
//   unknown        anything else
import { setTimeout as sleep } from "node:timers/promises";
import { eq, TransactionRollbackError } from "drizzle-orm";
import { drizzle } from "drizzle-orm/libsql";
import { migrate } from "drizzle-orm/libsql/migrator";
import { authToken, unwrap } from "./observe.mjs";
import * as schema from "./shop_schema.mjs";

const { customer, line, product, purchase, till } = schema;
const CUSTOMERS = 5;
const PRODUCTS = 4;
const NOT_WRITTEN = ["STREAM_EXPIRED", "SQLITE_BUSY", "TRANSACTION_TIMEOUT", "TRANSACTION_ABORTED",
  "SHUTTING_DOWN", "OVERLOADED"];

const [url, buyers] = process.argv.slice(2);
const db = drizzle({ connection: { url, authToken }, schema });
const say = (what) => console.log(JSON.stringify(what));
const upTo = (n) => Array.from({ length: n }, (_, i) => i + 1);

// The first customer has no money, and the first product is soon sold out.
async function open() {
  await migrate(db, { migrationsFolder: "drizzle" });
  await db.batch([
    db.insert(customer).values(
      upTo(CUSTOMERS).map((id) => ({ id, name: `customer ${id}`, cents: id > 1 ? 1e7 : 0 }))),
    db.insert(product).values(
      upTo(PRODUCTS).map((id) => ({ id, price: 100 + id, stock: id > 1 ? 1e5 : 5 })))]);
}

async function sayBooks() {
  const tables = Object.entries({ customer, product, purchase, line, till });
  const rows = await db.batch(tables.map(([, table]) => db.select().from(table)));
  say({ books: Object.fromEntries(tables.map(([name], i) => [name, rows[i]])) });
}

// Returns the price. A line that is out of stock is undone, and the order goes on without it.
async function addLine(tx, order, wish) {
  try {
    return await tx.transaction(async (nested) => {
      await nested.insert(line).values({ purchase: order.id, ...wish });
      const it = eq(product.id, wish.product);
      const { price, stock } = await nested.query.product.findFirst({ where: it });
      if (stock < wish.quantity) nested.rollback();
      await nested.update(product).set({ stock: stock - wish.quantity }).where(it);
      return price * wish.quantity;
    });
  } catch (error) {
    if (error instanceof TransactionRollbackError) return 0;
    throw error;
  }
}

async function checkOut(tx, order) {
  await tx.insert(purchase).values({ id: order.id, customer: order.customer, total: 0 });
  let total = 0;
  for (const wish of order.wishes) total += await addLine(tx, order, wish);

  const payer = eq(customer.id, order.customer);
  const { cents } = await tx.query.customer.findFirst({ where: payer });
  if (cents < total) tx.rollback();
  await tx.update(customer).set({ cents: cents - total }).where(payer);
  await tx.update(till).set({ cents: (await tx.query.till.findFirst()).cents + total });
  await tx.update(purchase).set({ total }).where(eq(purchase.id, order.id));
  return total;
}

async function place(order) {
  let total; // set once only COMMIT is left
  try {
    await db.transaction(async (tx) => {
      total = await checkOut(tx, order);
    });
    return { outcome: "acknowledged", total };
  } catch (error) {
    if (error instanceof TransactionRollbackError) return { outcome: "declined" };
    const { code = null, message } = unwrap(error);
    const refused = total === undefined || NOT_WRITTEN.includes(code);
    return { outcome: refused ? "refused" : "unknown", total, code, message };
  }
}

let closing = false;
let orders = 0;

async function buy() {
  while (!closing) {
    const n = orders++;
    const order = {
      id: `order ${n}`,
      customer: 1 + n % CUSTOMERS,
      wishes: [n, n + 1].map((i) => ({ product: 1 + i % PRODUCTS, quantity: 1 + i % 3 })),
    };
    const result = await place(order);
    say({ id: order.id, ...result });
    if (result.message) await sleep(50);
  }
}

await open();
await sayBooks();
process.stdin.on("end", () => { closing = true; }).resume();
await Promise.all(upTo(Number(buyers)).map(buy));
await sayBooks();
db.$client.close();
