CREATE TABLE `customer` (
	`id` integer PRIMARY KEY AUTOINCREMENT NOT NULL,
	`name` text NOT NULL,
	`cents` integer NOT NULL
);
--> statement-breakpoint
CREATE UNIQUE INDEX `customer_name_unique` ON `customer` (`name`);
--> statement-breakpoint
CREATE TABLE `product` (
	`id` integer PRIMARY KEY NOT NULL,
	`price` integer NOT NULL,
	`stock` integer NOT NULL
);
--> statement-breakpoint
CREATE TABLE `purchase` (
	`id` text PRIMARY KEY NOT NULL,
	`customer` integer NOT NULL REFERENCES `customer`(`id`) ON DELETE cascade,
	`total` integer NOT NULL
);
--> statement-breakpoint
CREATE TABLE `line` (
	`purchase` text NOT NULL REFERENCES `purchase`(`id`) ON DELETE cascade,
	`product` integer NOT NULL REFERENCES `product`(`id`),
	`quantity` integer NOT NULL,
	PRIMARY KEY(`purchase`, `product`)
);
--> statement-breakpoint
CREATE TABLE `till` (`cents` integer NOT NULL);
--> statement-breakpoint
INSERT INTO `till` VALUES (0);
