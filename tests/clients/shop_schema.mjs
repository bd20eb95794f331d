// The shop's tables for Drizzle. The migrations in drizzle/ create them, with their constraints.
import { relations } from "drizzle-orm";
import { integer, sqliteTable, text } from "drizzle-orm/sqlite-core";

export const customer = sqliteTable("customer",
  { id: integer().primaryKey({ autoIncrement: true }), name: text(), cents: integer() });
export const product = sqliteTable("product",
  { id: integer().primaryKey(), price: integer(), stock: integer() });
export const purchase = sqliteTable("purchase",
  { id: text().primaryKey(), customer: integer(), total: integer() });
export const line = sqliteTable("line",
  { purchase: text(), product: integer(), quantity: integer() });
export const till = sqliteTable("till", { cents: integer() });

export const ofCustomer = relations(customer, ({ many }) => ({ purchases: many(purchase) }));
export const ofPurchase = relations(purchase, ({ one, many }) => ({
  buyer: one(customer, { fields: [purchase.customer], references: [customer.id] }),
  lines: many(line),
}));
export const ofLine = relations(line, ({ one }) => ({
  of: one(purchase, { fields: [line.purchase], references: [purchase.id] }),
}));
