// Reserves stock for each order, announces that, and then creates the order's parcel.

import express from "express";
import pg from "pg";
import { claim, receive } from "./inbox.js";

/** @typedef {{ orderId: string, sku: string, qty: number }} Order */

const APPEND = `INSERT INTO outbox_events (event_id, destination, event_type, routing_key, aggregate_id, payload)
  VALUES ($1, 'orders', $2, $2, $3, $4)`;

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
// Without listeners, a lost connection would end the process. The next query reports it.
pool.on("error", console.error);
pool.on("connect", (db) => db.on("error", console.error));

/**
 * Creates a route that does its work once for each message, and responds after the commit.
 * @param {(db: pg.ClientBase, order: Order, idempotencyKey: string) => Promise<unknown>} work
 * @returns {express.RequestHandler}
 */
function once(work) {
  return async (request, response) => {
    const messages = receive(request);
    if (!messages.every(({ data }) => data?.orderId && data.sku && Number.isInteger(data.qty))) {
      // No retry can help, and this status dead-letters the message at once. A batch is split first.
      response.status(422).send("expected an object with orderId, sku and qty");
      return;
    }
    const db = await pool.connect();
    try {
      await db.query("BEGIN");
      for (const message of await claim(db, messages)) {
        await work(db, message.data, message.idempotencyKey);
      }
      await db.query("COMMIT");
    } catch (error) {
      // Closing the connection rolls back. Express responds with status 500.
      db.release(true);
      throw error;
    }
    db.release();
    response.sendStatus(204);
  };
}

const app = express();
// The signature covers the body's bytes, so they are parsed only after it has been verified.
app.use(express.raw({ type: "*/*", limit: "10mb" }));

app.post(
  "/orders",
  once(async (db, order, idempotencyKey) => {
    const values = [order.orderId, order.sku, order.qty];
    await db.query("INSERT INTO reservations (order_id, sku, qty) VALUES ($1, $2, $3)", values);
    // It is the same if the message is posted again after a restore, so consumers drop the repeated event.
    const eventId = `${idempotencyKey}:stock.reserved`;
    await db.query(APPEND, [eventId, "stock.reserved", order.sku, Buffer.from(JSON.stringify(order))]);
  }),
);

app.post(
  "/reservations",
  once((db, order) => db.query("INSERT INTO parcels (order_id) VALUES ($1)", [order.orderId])),
);

app.listen(process.env.PORT ?? 3000, "127.0.0.1", (error) => {
  if (error) throw error;
  console.error("listening");
});
