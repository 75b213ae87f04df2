// The statements on the inbox and outbox tables.

import { randomUUIDv7 } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import type { Cause } from "./cause.ts";
import type { Connection, Database } from "./database.ts";
import { DuplicateEventError, TransactionError } from "./errors.ts";
import { type EventType, encode } from "./events.ts";

/** What must be equal when a handler appends an event again. */
const CONTENT = ["destination", "event_type", "schema_version", "aggregate_id", "payload"];

export class Store<Tx> {
  readonly database: Database<Tx>;
  readonly schema: string;
  /** By connection, because an async context also reaches the timers and sockets that a handler happens to create. */
  readonly #causes = new WeakMap<Connection, Cause>();

  constructor(database: Database<Tx>, schema: string) {
    if (!/^[A-Za-z_]\w{0,62}$/.test(schema)) {
      throw new TypeError(`the schema "${schema}" is not valid; use up to 63 letters, digits and underscores`);
    }
    this.database = database;
    this.schema = schema;
  }

  table(name: string): string {
    return `"${this.schema}".${name}`;
  }

  /** Inserts inbox records, and returns the ids that had none. */
  async claim(tx: Tx, consumer: string, type: string | null, ids: string[]): Promise<Set<unknown>> {
    // The order prevents a deadlock between two batches with messages in common.
    const sql = `INSERT INTO ${this.table("inbox_messages")} (consumer_name, event_type, message_id)
      SELECT $1, $2, id FROM unnest($3::text[]) AS id ORDER BY id ON CONFLICT DO NOTHING RETURNING message_id`;
    const { rows } = await this.#connection(tx, "claim a message").query(sql, [consumer, type, ids]);
    return new Set(rows.map((row) => row.message_id));
  }

  async hasRecord(consumer: string, id: string): Promise<boolean> {
    const sql = `SELECT 1 FROM ${this.table("inbox_messages")} WHERE consumer_name = $1 AND message_id = $2`;
    const rows = await this.run(sql, [consumer, id]);
    return rows.length > 0;
  }

  /** Runs a statement in a transaction of its own. */
  async run(sql: string, values: unknown[] = []): Promise<Record<string, unknown>[]> {
    const result = await this.database.transaction((tx) => this.#connection(tx, "run a statement").query(sql, values));
    return result.rows;
  }

  /** Runs a call whose events get their ids from `cause`. */
  async causedBy(tx: Tx, cause: Cause, call: () => unknown): Promise<void> {
    const connection = this.#connection(tx, "run a handler");
    this.#causes.set(connection, cause);
    try {
      await call();
    } finally {
      this.#causes.delete(connection);
    }
  }

  async append(tx: Tx, type: EventType, event: unknown, givenId?: string, at?: Date): Promise<string> {
    const connection = this.#connection(tx, at ? "schedule an event" : "append an event");
    const { json, key } = encode(type, event);
    const cause = this.#causes.get(connection);
    const id = givenId ?? cause?.nextEventId(type.topic, type.name, key) ?? randomUUIDv7();
    const content = [type.topic, type.name, String(type.version), key, Buffer.from(json)];
    const values = [...content, id, cause?.correlationId ?? null];
    const columns = `${CONTENT.join(", ")}, event_id, correlation_id, routing_key`;
    const events = this.table("outbox_events");
    const scheduled = this.table("outbox_scheduled");
    // An earlier scheduled event with this id may have become due, and moved to the other table.
    const insert = at
      ? `INSERT INTO ${scheduled} (${columns}, not_before) SELECT $1, $2, $3, $4, $5, $6, $7, $2, $8
           WHERE NOT EXISTS (SELECT 1 FROM ${events} WHERE event_id = $6)`
      : `INSERT INTO ${events} (${columns}) VALUES ($1, $2, $3, $4, $5, $6, $7, $2)`;
    const parameters = at ? [...values, at.toISOString()] : values;
    const inserted = await connection.query(`${insert} ON CONFLICT DO NOTHING RETURNING 1`, parameters);
    if (inserted.rows.length > 0) {
      return id;
    }

    const selects = [events, scheduled].map((table) => `SELECT ${CONTENT} FROM ${table} WHERE event_id = $1`);
    const { rows } = await connection.query(selects.join(" UNION ALL "), [id]);
    const isRepeatedCall = givenId === undefined && rows.some((row) => isDeepStrictEqual(Object.values(row), content));
    if (isRepeatedCall) {
      return id;
    }
    const fix = givenId ? "give this event another id" : "a handler must create the same event on each run";
    throw new DuplicateEventError(`the outbox already has an event with the id ${JSON.stringify(id)}; ${fix}`);
  }

  async cancel(tx: Tx, id: string): Promise<boolean> {
    const sql = `DELETE FROM ${this.table("outbox_scheduled")} WHERE event_id = $1 RETURNING 1`;
    const { rows } = await this.#connection(tx, "cancel an event").query(sql, [id]);
    return rows.length > 0;
  }

  #connection(tx: Tx, action: string): Connection {
    const connection = this.database.connection(tx);
    if (!connection) {
      const fix = "begin one, and pass it as the first argument";
      throw new TransactionError(`failed to ${action}: it needs an open transaction that has not failed; ${fix}`);
    }
    return connection;
  }
}
