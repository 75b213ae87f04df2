// The adapter for Drizzle on node-postgres.

import type pg from "pg";
import type { Database } from "./database.ts";
import { type PgOptions, pooled } from "./pg.ts";

/** It is structural, because Drizzle's own types differ between ES modules and CommonJS. */
interface Drizzle {
  $client: pg.Pool;
  _: { session: object };
  transaction(work: (tx: unknown) => Promise<unknown>): Promise<unknown>;
}

/** What `db.transaction` passes to its function, as in `Transaction<typeof db>`. */
export type Transaction<Db extends Drizzle> = Parameters<Parameters<Db["transaction"]>[0]>[0];

/** Handlers get a transaction of `db`, with its schema and settings. `append` takes any of its transactions. */
export function drizzleDatabase<Db extends Drizzle>(db: Db, options: PgOptions = {}): Database<Transaction<Db>> {
  return pooled<Transaction<Db>>(db.$client, options, {
    clientOf: (tx) => (tx as { _?: { session?: { client?: pg.ClientBase } } } | undefined)?._?.session?.client,
    // Drizzle's own checkout leaks the client if BEGIN fails, and does not listen for its errors.
    transaction: (client, work) => Object.create(db._.session, { client: { value: client } }).transaction(work),
  });
}
