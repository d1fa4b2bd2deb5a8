// Requests through pools, for tests/build/pools.sh, which explains the arguments and the output.
const fs = require("node:fs");
const { setTimeout: pause } = require("node:timers/promises");
const { Pool } = require("pg");

const [stop, lifetime] = process.argv.slice(2);

async function request(name, pool) {
  let outcome = "failed";
  let client;
  try {
    client = await pool.connect();
    await client.query("BEGIN");
    outcome = "cut";
    await pause(30);
    await client.query("INSERT INTO requests VALUES ($1)", [name]);
    outcome = "doubt";
    await client.query("COMMIT");
    outcome = "done";
  } catch (error) {
    console.error(name, outcome, error.message);
  }
  client?.release(outcome !== "done");
  return outcome;
}

async function run(settingsName, settings) {
  const name = `node-postgres/balancer/${settingsName}`;
  const pool = new Pool({ host: "127.0.0.1", user: "postgres", database: "app", ...settings });
  // Without these, the end of an idle connection would end the process.
  pool.on("error", () => {});
  pool.on("connect", (client) => client.on("error", () => {}));
  const counts = { done: 0, failed: 0, cut: 0, doubt: 0 };
  const work = async () => {
    while (!fs.existsSync(stop)) {
      const outcome = await request(name, pool);
      counts[outcome] += 1;
      await pause(100);
    }
  };
  await Promise.all([work(), work()]);
  await pool.end();
  console.log(name, Object.values(counts).join(" "));
}

run("manual", { maxLifetimeSeconds: Number(lifetime) });
run("default", {});
