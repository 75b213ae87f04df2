// The adapter for node-postgres.

import pg from "pg";
import type { Connection, Database } from "./database.ts";
import { TransactionError } from "./errors.ts";

const NOT_COMMITTED =
  "the handler's transaction cannot commit, because it was ended or a database error was caught; " +
  "do not commit or roll back in a handler, and put a statement that may fail in a nested transaction";

export interface PgOptions {
  /** The database's URL for the program, if the pool's settings cannot be written as one. */
  url?: string;
}

/** Handlers get a client of this pool. `append` takes any client that has begun a transaction. */
export function nodePostgres(pool: pg.Pool, options: PgOptions = {}): Database<pg.ClientBase> {
  return pooled(pool, options, {
    clientOf: (client) => client,
    async transaction(client, work) {
      await client.query("BEGIN");
      try {
        const result = await work(client);
        await client.query("COMMIT");
        return result;
      } catch (error) {
        await client.query("ROLLBACK").catch(ignore);
        throw error;
      }
    },
  });
}

/** How a library runs its transactions on a client of node-postgres. */
export interface Layer<Tx> {
  clientOf(tx: Tx): pg.ClientBase | undefined;
  transaction<R>(client: pg.PoolClient, work: (tx: Tx) => Promise<R>): Promise<R>;
}

/** Creates the adapter for such a library. */
export function pooled<Tx>(pool: pg.Pool, options: PgOptions, layer: Layer<Tx>): Database<Tx> {
  if (typeof pool?.totalCount !== "number") {
    throw new TypeError("a single client or another driver, such as Postgres.js, is not supported; use a Pool of `pg`");
  }
  // Without listeners, a lost connection would end the process. The next statement reports it.
  pool.on("error", ignore);
  return {
    url: () => options.url ?? urlOf(pool),
    connection(tx): Connection | undefined {
      const client = layer.clientOf(tx);
      return client?.getTransactionStatus?.() === "T" ? client : undefined;
    },
    async transaction(work) {
      const client = await pool.connect();
      client.on("error", ignore);
      try {
        return await layer.transaction(client, async (tx) => {
          const result = await work(tx);
          await requireOpenTransaction(client);
          return result;
        });
      } finally {
        client.off("error", ignore);
        client.release(client.getTransactionStatus() !== "I");
      }
    },
  };
}

/** PostgreSQL turns the COMMIT of a failed transaction into a rollback, without an error. */
async function requireOpenTransaction(client: pg.PoolClient & { readyForQuery?: boolean }): Promise<void> {
  // The status lags behind an error, and behind a statement that the handler has not waited for.
  const canRun = client.readyForQuery || (await client.query("SELECT 1").catch(ignore));
  if (!canRun || client.getTransactionStatus() !== "T") {
    throw new TransactionError(NOT_COMMITTED);
  }
}

function urlOf(pool: pg.Pool): string {
  // A client that never connects resolves the connection string, the environment and the defaults.
  const { host, port, user, password, database, ssl } = new pg.Client(pool.options);
  const tls: { rejectUnauthorized?: boolean; ca?: unknown; cert?: unknown } = typeof ssl === "object" ? ssl : {};
  const query = new URLSearchParams(pool.options.connectionString?.split("?")[1]);
  const hasInlineCertificate = (tls.ca && !query.has("sslrootcert")) || (tls.cert && !query.has("sslcert"));
  if (typeof password === "function" || hasInlineCertificate) {
    throw new Error("the pool's password function or certificates cannot be passed on; give the adapter a `url`");
  }
  const verifiedMode = tls.rejectUnauthorized === false ? "require" : "verify-full";
  const files = ["sslrootcert", "sslcert", "sslkey", "pgbouncer", "options"].map((key) => [key, query.get(key)]);
  const keys = { host, port, user, password, dbname: database, sslmode: ssl ? verifiedMode : "disable" };
  const pairs = [...Object.entries(keys), ...files].filter(([, value]) => value);
  return `postgres://?${pairs.map(([key, value]) => `${key}=${encodeURIComponent(String(value))}`).join("&")}`;
}

function ignore(): void {}
