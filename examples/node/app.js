// Reserves stock for each order, announces that, and then creates the order's parcel.

import express from "express";
import pg from "pg";
import { claim } from "./inbox.js";

const APPEND = `INSERT INTO outbox_events (event_id, destination, event_type, routing_key, aggregate_id, payload)
  VALUES ($1, 'orders', $2, $2, $3, $4)`;

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
// Without listeners, a lost connection would end the process. The next query reports it.
pool.on("error", console.error);
pool.on("connect", (db) => db.on("error", console.error));

/**
 * Creates a route that does its work once for each message, and responds after the commit.
 * @param {(db: pg.ClientBase, order: { orderId: string, sku: string, qty: number }, webhookId: string) => Promise<unknown>} work
 * @returns {express.RequestHandler}
 */
function once(work) {
  return async (request, response) => {
    const order = request.body;
    if (!order?.orderId || !order.sku || !Number.isInteger(order.qty)) {
      // No retry can help, and this status dead-letters the message at once.
      response.status(422).send("expected an object with orderId, sku and qty");
      return;
    }
    const db = await pool.connect();
    try {
      await db.query("BEGIN");
      const webhookId = request.get("webhook-id");
      if (await claim(db, webhookId)) {
        await work(db, order, webhookId);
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
app.use(express.json({ limit: "10mb" }));

app.post(
  "/orders",
  once(async (db, order, webhookId) => {
    const values = [order.orderId, order.sku, order.qty];
    await db.query("INSERT INTO reservations (order_id, sku, qty) VALUES ($1, $2, $3)", values);
    // It is the same if the message is posted again after a restore, so consumers drop the repeated event.
    const eventId = `${webhookId}:stock.reserved`;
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
