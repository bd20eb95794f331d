PRAGMA foreign_keys=OFF;
--> statement-breakpoint
CREATE TABLE `__new_customer` (
	`id` integer PRIMARY KEY AUTOINCREMENT NOT NULL,
	`name` text NOT NULL,
	`cents` integer NOT NULL,
	CONSTRAINT "no_debts" CHECK("__new_customer"."cents" >= 0)
);
--> statement-breakpoint
INSERT INTO `__new_customer`("id", "name", "cents") SELECT "id", "name", "cents" FROM `customer`;
--> statement-breakpoint
DROP TABLE `customer`;
--> statement-breakpoint
ALTER TABLE `__new_customer` RENAME TO `customer`;
--> statement-breakpoint
PRAGMA foreign_keys=ON;
--> statement-breakpoint
CREATE UNIQUE INDEX `customer_name_unique` ON `customer` (`name`);
