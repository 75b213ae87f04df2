// The adapter for Drizzle on node-postgres.

import type { NodePgDatabase } from "drizzle-orm/node-postgres";
import type pg from "pg";
import type { Database } from "./database.ts";
import { type PgOptions, pooled } from "./pg.ts";

/** What `db.transaction` passes to its function. */
export type Transaction<Schema extends Record<string, unknown> = Record<string, never>> = Parameters<
  Parameters<NodePgDatabase<Schema>["transaction"]>[0]
>[0];

/** Handlers get a transaction of `db`, with its schema and settings. `append` takes any of its transactions. */
export function drizzleDatabase<Schema extends Record<string, unknown>>(
  db: NodePgDatabase<Schema> & { $client: pg.Pool },
  options: PgOptions = {},
): Database<Transaction<Schema>> {
  return pooled<Transaction<Schema>>(db.$client, options, {
    clientOf: (tx) => (tx?._?.session as { client?: pg.ClientBase } | undefined)?.client,
    // Drizzle's own checkout leaks the client if BEGIN fails, and does not listen for its errors.
    transaction: (client, work) => Object.create(db._.session, { client: { value: client } }).transaction(work),
  });
}
