"use strict";
// Where the extension is, and how to load it; the same calls as sqlite-vec's.
const fs = require("node:fs");
const path = require("node:path");

const extension = path.join(__dirname, "flotilla.so"); // install.js puts it there

function getLoadablePath() {
  if (!fs.existsSync(extension)) {
    throw new Error(`flotilla: ${extension} is missing. To make it: npm rebuild flotilla`);
  }
  return extension;
}

function load(db) {
  db.loadExtension(getLoadablePath());
}

module.exports = { getLoadablePath, load };
