/** The path of Flotilla's SQLite extension. Throws an Error if it was not built. */
export declare function getLoadablePath(): string;

interface Db {
  loadExtension(file: string, entrypoint?: string): void;
}

/** Loads the extension into a connection of better-sqlite3 or node:sqlite. Connections that
 * the process opens later have it, too. */
export declare function load(db: Db): void;
