/** The path of Flotilla's SQLite extension. Throws an Error if it was not built, or this is not Linux. */
export declare function getLoadablePath(): string;

interface Db {
  loadExtension(file: string, entrypoint?: string): void;
}

/** Loads the extension into a connection of better-sqlite3 or node:sqlite. Connections that
 * the process opens later have it, too.
 *
 * Only Linux has the extension. Elsewhere this throws an Error; or, with allowPlain, it gives this
 * connection the functions that a plain database has. FLOTILLA_REQUIRE_REPLICATION overrides that. */
export declare function load(db: Db, options?: { allowPlain?: boolean }): void;
