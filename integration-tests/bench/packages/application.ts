// `application.ts package|plain pg|drizzle single|batch CONFIG` inserts one row for each order.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { buffer } from "node:stream/consumers";
import { Bus, type Database } from "aftercommit";
import { drizzleDatabase, type Transaction } from "aftercommit/drizzle";
import { nodePostgres } from "aftercommit/pg";
import { drizzle } from "drizzle-orm/node-postgres";
import { bigint, pgSchema, pgTable, text } from "drizzle-orm/pg-core";
import pg from "pg";
import { Webhook } from "standardwebhooks";
import { z } from "zod";

const [side, driverName, form, config = ""] = process.argv.slice(2);
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
const db = drizzle(pool);
const schema = z.object({ id: z.int(), sku: z.string() });
type Order = z.infer<typeof schema>;

interface Driver<Tx> {
  database: Database<Tx>;
  insert(tx: Tx, orders: Order[]): Promise<unknown>;
  /** These two are for the hand-written handler. */
  transaction(work: (tx: Tx) => Promise<void>): Promise<void>;
  claim(tx: Tx, consumer: string, ids: string[]): Promise<string[]>;
}

const INBOX = "INSERT INTO aftercommit.inbox_messages (consumer_name, message_id)";
const bare: Driver<pg.ClientBase> = {
  database: nodePostgres(pool),
  insert(tx, orders) {
    const columns = [orders.map((order) => order.id), orders.map((order) => order.sku)];
    return form === "single"
      ? tx.query("INSERT INTO effects (order_id, sku) VALUES ($1, $2)", columns.flat())
      : tx.query("INSERT INTO effects (order_id, sku) SELECT * FROM unnest($1::int8[], $2::text[])", columns);
  },
  async transaction(work) {
    const client = await pool.connect();
    await client.query("BEGIN");
    await work(client);
    await client.query("COMMIT");
    client.release();
  },
  async claim(tx, consumer, ids) {
    const rows = form === "single" ? "VALUES ($1, $2)" : "SELECT $1, id FROM unnest($2::text[]) AS id ORDER BY id";
    const values = [consumer, form === "single" ? ids[0] : ids];
    const result = await tx.query(`${INBOX} ${rows} ON CONFLICT DO NOTHING RETURNING message_id`, values);
    return result.rows.map((row) => row.message_id);
  },
};

const effects = pgTable("effects", { id: bigint("order_id", { mode: "number" }), sku: text() });
const inbox = pgSchema("aftercommit").table("inbox_messages", { consumer_name: text(), message_id: text().notNull() });
const orm: Driver<Transaction<typeof db>> = {
  database: drizzleDatabase(db),
  insert: (tx, orders) => tx.insert(effects).values(orders),
  transaction: (work) => db.transaction(work),
  async claim(tx, consumer, ids) {
    const rows = ids.toSorted().map((id) => ({ consumer_name: consumer, message_id: id }));
    const claimed = await tx.insert(inbox).values(rows).onConflictDoNothing().returning({ id: inbox.message_id });
    return claimed.map((row) => row.id);
  },
};

function runPackage<Tx>(driver: Driver<Tx>): Promise<number> {
  const bus = new Bus(driver.database);
  const OrderPlaced = bus.event("orders", "order.placed", schema, { key: (order) => order.sku });
  if (form === "single") {
    bus.handler("bench", OrderPlaced, (order, tx) => driver.insert(tx, [order]));
  } else {
    bus.batch("bench", OrderPlaced, (orders, tx) => driver.insert(tx, orders));
  }
  return bus.run();
}

/** The protocol's page as it is, without validation. */
async function runPlain<Tx>(driver: Driver<Tx>): Promise<number> {
  const webhook = new Webhook(process.env.AFTERCOMMIT_SECRET ?? "");
  async function handle(request: IncomingMessage): Promise<void> {
    const headers = request.headers as Record<string, string>;
    const body = webhook.verify(await buffer(request), headers);
    const [inboxconsumer, inboxid] = String(headers["webhook-id"]).split(":").map(decodeURIComponent);
    type Item = { inboxconsumer: string; inboxid: string; data: Order };
    const items = (form === "single" ? [{ inboxconsumer, inboxid, data: body }] : body) as [Item, ...Item[]];
    await driver.transaction(async (tx) => {
      const ids = items.map((item) => item.inboxid);
      const claimed = new Set(await driver.claim(tx, items[0].inboxconsumer, ids));
      const orders = items.filter((item) => claimed.has(item.inboxid)).map((item) => item.data);
      await driver.insert(tx, orders);
    });
  }
  const server = createServer((request, response) => handle(request).then(() => response.writeHead(204).end()));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const env = { ...process.env, HANDLER_URL: `http://127.0.0.1:${(server.address() as AddressInfo).port}/` };
  const program = spawn(process.env.AFTERCOMMIT_PROGRAM ?? "", ["consume", "--config", config], {
    env,
    stdio: "inherit",
  });
  process.on("SIGTERM", () => program.kill());
  const [code] = await once(program, "exit");
  return code;
}

const run = side === "package" ? runPackage : runPlain;
process.exit(await (driverName === "pg" ? run(bare) : run(orm)));
