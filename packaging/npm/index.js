"use strict";
// Where the extension is, and how to load it; the same calls as sqlite-vec's.
const fs = require("node:fs");
const path = require("node:path");

const extension = path.join(__dirname, "flotilla.so"); // install.js puts it there

const NO_EXTENSION = `flotilla: replication needs Linux, and this is ${process.platform}`;

/** As in lib/directory/required.h. */
function isReplicationRequired() {
  return !/^(|0|no|off|false)$/i.test(process.env.FLOTILLA_REQUIRE_REPLICATION ?? "");
}

function getLoadablePath() {
  if (process.platform !== "linux") {
    throw new Error(`${NO_EXTENSION}. To work on a plain database, call load(db, { allowPlain: true })`);
  }
  if (!fs.existsSync(extension)) {
    throw new Error(`flotilla: ${extension} is missing. To make it: npm rebuild flotilla`);
  }
  return extension;
}

function load(db, options) {
  if (process.platform === "linux" || options?.allowPlain !== true) {
    db.loadExtension(getLoadablePath());
  } else if (isReplicationRequired()) {
    throw new Error(`${NO_EXTENSION}. FLOTILLA_REQUIRE_REPLICATION forbids a plain database`);
  } else {
    require("./plain.js").load(db);
  }
}

module.exports = { getLoadablePath, load };
