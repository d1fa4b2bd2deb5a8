// Migrates with node-pg-migrate: migrate.js PORT DATABASE RELEASE.
// Does so twice, and prints how many migrations it has applied each time.
const { runner } = require("node-pg-migrate");

const [port, database, release] = process.argv.slice(2);
const schema = "node_pg_migrate";
const options = {
  databaseUrl: `postgres://postgres@127.0.0.1:${port}/${database}`,
  dir: `${__dirname}/migrations`,
  ignorePattern: release === "1" ? "2_.*" : undefined,
  direction: "up",
  count: Infinity,
  migrationsTable: "pgmigrations",
  schema,
  // By default a process fails if another one has the lock, on one server too.
  advisoryLockMode: "wait",
  log: () => {},
};
const migrate = () => runner(options).then((applied) => console.log("applied", applied.length));
migrate().then(migrate);
