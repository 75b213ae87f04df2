// Reserves stock for each order, announces that, and then creates the order's parcel.

import { Bus } from "aftercommit";
import { nodePostgres } from "aftercommit/pg";
import pg from "pg";
import { z } from "zod";

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
export const bus = new Bus(nodePostgres(pool));

const OrderPlaced = bus.event("orders", "order.placed", z.object({ orderId: z.int(), sku: z.string() }), {
  key: (order) => order.sku,
});
const StockReserved = bus.event("stock", "stock.reserved", z.object({ orderId: z.int() }), {
  key: (reserved) => reserved.orderId,
});

bus.handler("inventory", OrderPlaced, async (order, tx) => {
  await tx.query("INSERT INTO reservations (order_id, sku) VALUES ($1, $2)", [order.orderId, order.sku]);
  await bus.append(tx, StockReserved, { orderId: order.orderId });
});

bus.handler("shipping", StockReserved, async (reserved, tx) => {
  await tx.query("INSERT INTO parcels (order_id) VALUES ($1)", [reserved.orderId]);
});

if (import.meta.main) {
  await bus.migrate();
  const tx = await pool.connect();
  await tx.query("BEGIN");
  for (const table of ["orders", "reservations", "parcels"]) {
    await tx.query(`CREATE TABLE IF NOT EXISTS ${table} (id serial PRIMARY KEY, order_id integer, sku text)`);
  }
  for (const sku of ["apple", "pear", "apple"]) {
    const { rows } = await tx.query("INSERT INTO orders (sku) VALUES ($1) RETURNING id", [sku]);
    await bus.append(tx, OrderPlaced, { orderId: rows[0].id, sku });
  }
  await tx.query("COMMIT");
  tx.release();
  process.exit(await bus.run());
}
