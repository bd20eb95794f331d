"use strict";
// Where there is no extension: its functions and tables, which answer as they do for a plain database
// (ext/plain.h). tests/cluster/test_laptop.py compares the two.
const { version } = require("../../package.json");

function refuse() {
  throw new Error("flotilla: no replicated database is open on this connection");
}

// A BigInt becomes an INTEGER, whereas a number would become a REAL.
const FUNCTIONS = {
  flotilla_sync: () => 1n,
  flotilla_wait: (txid) => (parseInt(txid) ? refuse() : 1n),
  flotilla_position: () => null,
  flotilla_leader: () => null,
  flotilla_last_commit: () => null,
  flotilla_committed: () => null,
  flotilla_label: () => null,
  flotilla_version: () => version,
  flotilla_resync: refuse,
  flotilla_drop: refuse,
  flotilla_at: refuse,
};

const TABLES = {
  flotilla_status: `node_id cluster role leader_id leader term commit_index last_applied ready ready_reason
    version lame_duck`,
  flotilla_nodes: "id address role is_leader is_self connected health applied_index lag last_contact_ms lame_duck",
  flotilla_databases: "name txid checksum page_size n_pages wal_frames state health",
  flotilla_client: `db socket state connected last_error commits busy unknown grants last_txid wait_ms node_id
    read_level lame_duck waiting waited_longest_ms buffer_refused swapped swapped_to swaps swaps_failed
    swap_last_us swap_worst_us swapped_writes`,
};

function load(db) {
  for (const [name, answer] of Object.entries(FUNCTIONS)) {
    db.function(name, { varargs: true }, answer);
  }
  for (const [name, columns] of Object.entries(TABLES)) {
    const nulls = columns.split(/\s+/).map((column) => `NULL AS ${column}`);
    db.exec(`CREATE TEMP VIEW IF NOT EXISTS ${name} AS SELECT ${nulls.join(", ")} WHERE 0`);
  }
}

module.exports = { load };
