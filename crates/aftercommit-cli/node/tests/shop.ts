// The handlers that the shared cases describe, for each driver.
// The tests need an empty PostgreSQL database in DATABASE_URL, and the program in AFTERCOMMIT_PROGRAM.

import { Bus, Refused } from "aftercommit";
import { drizzleDatabase } from "aftercommit/drizzle";
import { nodePostgres } from "aftercommit/pg";
import { Harness } from "aftercommit/testing";
import { drizzle } from "drizzle-orm/node-postgres";
import pg from "pg";
import * as v from "valibot";
import { z } from "zod";

export const SECRET = "whsec_aHVudGVyMmh1bnRlcjJodW50ZXIyaHVudGVyMg==";
const FAILING = "INSERT INTO effects (id, name) SELECT id, name FROM effects";

export const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, allowExitOnIdle: true });
const db = drizzle(pool);

export const DRIVERS = {
  pg: {
    database: nodePostgres(pool),
    outside: pool,
    execute: (tx, sql) => tx.query(sql),
    nested: async (tx, sql) => {
      await tx.query("SAVEPOINT nested");
      await tx.query(sql).catch(() => tx.query("ROLLBACK TO nested"));
    },
  },
  drizzle: {
    database: drizzleDatabase(db),
    outside: db,
    begin: (work) => db.transaction((tx) => tx.transaction(work)),
    execute: (tx, sql) => tx.execute(sql),
    nested: (tx, sql) => tx.transaction((inner) => inner.execute(sql)).catch(() => {}),
  },
};
DRIVERS.pg.begin = DRIVERS.pg.database.transaction;

process.env.AFTERCOMMIT_SECRET = SECRET;
await new Bus(DRIVERS.pg.database).migrate();
await pool.query(
  "CREATE TABLE IF NOT EXISTS effects (id serial PRIMARY KEY, name text, once integer UNIQUE DEFERRABLE INITIALLY DEFERRED)",
);

export async function rows(text) {
  const result = await pool.query({ text, rowMode: "array" });
  return result.rows.map((row) => row.join(" "));
}

export function effects() {
  return rows("SELECT name FROM effects ORDER BY id");
}

export async function openShop(driver) {
  const bus = new Bus(driver.database);
  const calls = [];
  const key = (event) => event.name;
  const requested = z.object({ name: z.string(), next: z.string().optional() });
  const Requested = bus.event("jobs", "job.requested", requested, { key });
  const Done = bus.event("jobs", "job.done", v.object({ name: v.string(), note: v.optional(v.string(), "") }), { key });

  function write(tx, name) {
    return driver.execute(tx, `INSERT INTO effects (name, once) VALUES ('${name}', ${name === "deferred" ? 1 : null})`);
  }

  async function act(tx, { name, next }) {
    switch (next) {
      case "fail":
        throw new Error("the warehouse is closed");
      case "refuse":
        throw new Refused("no such product");
      case "catch":
        return driver.execute(tx, FAILING).catch(() => {});
      case "nest":
        return driver.nested(tx, FAILING);
      case "rollback":
        return driver.execute(tx, "ROLLBACK");
      case "disconnect":
        return driver.execute(tx, "SELECT pg_terminate_backend(pg_backend_pid())");
      case "append":
      case "append another":
        await bus.append(tx, Done, { name, note: next });
        await bus.append(tx, Done, { name, note: next });
    }
  }

  bus.handler("single", Requested, async (job, tx) => {
    await write(tx, job.name);
    await act(tx, job);
  });
  bus.consumer("batch", { lanes: 2, ignore: ["job.done"] });
  bus.batch("batch", Requested, (jobs, tx) => write(tx, jobs.map(key).join("+")));
  bus.external("external", Requested, {
    timeoutMs: 70_000,
    call(_, message) {
      calls.push(message.idempotencyKey);
      return "receipt";
    },
    async commit(job, receipt, tx) {
      await write(tx, `${job.name} ${receipt}`);
      await act(tx, job);
    },
  });
  bus.cron("reports", "nightly", { cron: "0 3 * * *", zone: "Europe/Berlin" }, (at, tx) => write(tx, at.toISOString()));

  const harness = new Harness(bus);
  await harness.clear();
  await pool.query("DELETE FROM effects");
  return { bus, harness, calls, Requested, Done, write, act };
}
