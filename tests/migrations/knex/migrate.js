// Migrates with Knex: migrate.js PORT DATABASE RELEASE.
// Does so twice, and prints how many migrations it has applied each time.
const { readdirSync } = require("node:fs");

const [port, database, release] = process.argv.slice(2);
const directory = `${__dirname}/migrations`;
const knex = require("knex")({
  client: "pg",
  connection: { host: "127.0.0.1", port: Number(port), user: "postgres", database },
  migrations: {
    migrationSource: {
      getMigrations: async () => readdirSync(directory).sort().slice(0, Number(release)),
      getMigrationName: (file) => file,
      getMigration: (file) => require(`${directory}/${file}`),
    },
  },
});
const migrate = () => knex.migrate.latest().then(([, applied]) => console.log("applied", applied.length));
migrate()
  .then(migrate)
  .finally(() => knex.destroy());
