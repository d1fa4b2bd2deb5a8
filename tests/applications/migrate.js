// Migrates with node-pg-migrate: migrate.js DIRECTION. Prints how many migrations it has applied.
const { runner } = require("node-pg-migrate");
const { Client } = require("pg");

async function main(direction) {
  const dbClient = new Client();
  await dbClient.connect();
  await dbClient.query("INSERT INTO mark VALUES ('start')");
  const applied = await runner({
    dbClient,
    dir: `${__dirname}/../migrations/node-pg-migrate/migrations`,
    direction,
    migrationsTable: "pgmigrations",
    // By default, a process exits if another one migrates. It does so on one server, too.
    advisoryLockMode: "wait",
    log: () => {},
  });
  console.log(applied.length);
  await dbClient.end();
}

main(process.argv[2]);
