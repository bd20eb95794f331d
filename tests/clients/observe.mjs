// What the scenarios share. Each is called as `node SCENARIO URL...`, expects empty databases,
// and prints one line of JSON for each URL: what it observed, by name. It judges nothing;
// ../cluster/test_libsql.py does. The token is in $DB_TOKEN.

export const authToken = process.env.DB_TOKEN;

// The client's own error: Drizzle wraps it in one that has no code.
export function unwrap(error) {
  return error.code === undefined && error.cause ? unwrap(error.cause) : error;
}

// Transactions of @libsql/client put the code before the message twice.
function describe(error) {
  const { code, message } = unwrap(error);
  return { error: code ?? null, message: message.replace(new RegExp(`^(${code}: )+`), "") };
}

// For values that JSON has no form for.
function encode(key, value) {
  const original = this[key];
  if (typeof original === "bigint") return `${original}n`;
  if (original instanceof ArrayBuffer || original instanceof Uint8Array) {
    return `x'${Buffer.from(original).toString("hex")}'`;
  }
  return value ?? null;
}

// Calls scenario(url, see) for each URL. see(name, step) records the step's value or its error.
export async function observe(scenario, describeError = describe) {
  for (const url of process.argv.slice(2)) {
    const seen = {};
    await scenario(url, async (name, step) => {
      try {
        seen[name] = await step();
      } catch (error) {
        seen[name] = describeError(error);
      }
    });
    console.log(JSON.stringify(seen, encode));
  }
}
