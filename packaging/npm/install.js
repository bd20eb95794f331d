"use strict";
// What npm runs at installation: puts the extension at packaging/npm/flotilla.so. That is a link to the
// one of the Debian package if it is of this version, or else compiled from lib/ and ext/.
//
// npm runs this up to three times for one installation, so what is newer than its sources stays.
const { spawnSync } = require("node:child_process");
const fs = require("node:fs");
const path = require("node:path");

const { version } = require("../../package.json");

const OUTPUT = "packaging/npm/flotilla.so";
const COMPILERS = process.env.CC ? [process.env.CC] : [];
const CFLAGS = (process.env.CFLAGS || "-O2").split(" ");

// As for ext/flotilla.so in ext/local.mk.
const FLAGS = [
  "-std=gnu23", "-I.", "-D_GNU_SOURCE=", "-DXXH_INLINE_ALL", "-DXXH_FORCE_MEMORY_ACCESS=0",
  `-DFLOTILLA_VERSION="${version}"`,
  "-include", "ext/host/host_sqlite.h", "-fPIC", "-fvisibility=hidden",
  "-shared", "-Wl,-z,defs", "-Wl,-z,nodelete", "-Wl,--exclude-libs,ALL",
];
const LIBRARIES = ["-llz4", "-l:libsodium.a"];

const PACKAGE_OF_HEADER = {
  "sqlite3ext.h": "libsqlite3-dev",
  "lz4.h": "liblz4-dev",
  "sodium.h": "libsodium-dev",
  "xxhash.h": "libxxhash-dev",
};

function fail(message) {
  console.error(`flotilla: ${message}`);
  process.exit(1);
}

/** What a command prints, or null if it is not there or fails. */
function ask(command, args, input = "") {
  const done = spawnSync(command, args, { input, encoding: "utf8" });
  return done.status === 0 ? done.stdout : null;
}

/** The extension of the Debian package of this version, or undefined. */
function findInstalled() {
  const lines = ask("dpkg-query", ["--search", "*/flotilla.so"]) || "";
  for (const line of lines.split("\n").filter(Boolean)) {
    const [owner, file] = line.split(": ");
    const its = ask("dpkg-query", ["--show", "--showformat=${Version}", owner]) || "";
    if (its.replace(/-[^-]*$/, "") === version && fs.existsSync(file)) return file;
  }
}

function listSources() {
  return fs.globSync(["lib/{base,wire,format,directory,replica}/*.[ch]", "ext/**/*.[ch]"]);
}

function isCurrent(sources) {
  const built = fs.lstatSync(OUTPUT, { throwIfNoEntry: false });
  return built?.isFile() &&
    [...sources, "package.json"].every((file) => fs.statSync(file).mtimeMs <= built.mtimeMs);
}

/** The Debian packages that compiling needs and that are not there. */
function findMissing(compiler) {
  const headers = Object.entries(PACKAGE_OF_HEADER);
  const questions = headers.map(([name, owner]) => `#if !__has_include(<${name}>)\n"${owner}"\n#endif\n`);
  const answer = compiler && ask(compiler[0], [...compiler.slice(1), "-E", "-P", "-x", "c", "-"], questions.join(""));
  return typeof answer !== "string" ? ["clang-22", ...Object.values(PACKAGE_OF_HEADER)] : answer.match(/[\w-]+/g) || [];
}

function compile(sources, output) {
  const compiler = ask("build-aux/compiler", COMPILERS)?.trim().split(" ");
  const missing = findMissing(compiler);
  if (missing.length > 0) {
    fail(`to compile the SQLite extension, install what is missing, then try again:\n` +
         `  apt-get install ${missing.join(" ")}`);
  }
  const code = sources.filter((name) => name.endsWith(".c"));
  const args = [...compiler.slice(1), ...CFLAGS, ...FLAGS, ...code, ...LIBRARIES, "-o", output];
  if (spawnSync(compiler[0], args, { stdio: "inherit" }).status !== 0) {
    fail("the SQLite extension could not be compiled; the compiler's messages are above");
  }
}

if (process.platform !== "linux") process.exit(0); // there is no extension; load() says so
process.chdir(path.join(__dirname, "../.."));
const sources = listSources();
const installed = findInstalled();
if (installed || !isCurrent(sources)) {
  const made = `${OUTPUT}.${process.pid}`; // programs may have the one before in use
  if (installed) fs.symlinkSync(installed, made);
  else compile(sources, made);
  fs.renameSync(made, OUTPUT);
}
