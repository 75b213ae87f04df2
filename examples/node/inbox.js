// Makes a message that aftercommit posts take effect once.

import { Webhook } from "standardwebhooks";

/** @typedef {{ consumer: string, id: string, idempotencyKey: string, data: any }} Message */

// The order prevents a deadlock between two batches that have messages in common.
const CLAIM = `INSERT INTO inbox_messages (consumer_name, message_id) SELECT $1, id FROM unnest($2::text[]) AS id ORDER BY id
  ON CONFLICT DO NOTHING RETURNING message_id`;

const webhook = new Webhook(process.env.WEBHOOK_SECRET);

/**
 * Verifies the request's signature, and returns its message or the messages of its batch.
 * @param {import("express").Request} request Its body must be unparsed, as from `express.raw`.
 * @returns {Message[]}
 */
export function receive(request) {
  let body;
  try {
    body = webhook.verify(request.body ?? "", request.headers);
  } catch (error) {
    // Express responds with this status. Only a correctly signed body is parsed.
    throw Object.assign(error, { status: error instanceof SyntaxError ? 400 : 401 });
  }
  const webhookId = request.get("webhook-id");
  // Only a batch's id has no colon. The id is signed, whereas a producer can choose the content type.
  if (!webhookId.includes(":")) {
    return body.map((e) => ({ consumer: e.inboxconsumer, id: e.inboxid, idempotencyKey: e.idempotencykey, data: e.data }));
  }
  const [consumer, id] = webhookId.split(":").map(decodeURIComponent);
  return [{ consumer, id, idempotencyKey: webhookId, data: body }];
}

/**
 * Inserts the inbox records, and returns the messages that are not duplicates, in their order.
 * @param {import("pg").ClientBase} db
 * @param {Message[]} messages
 * @returns {Promise<Message[]>}
 */
export async function claim(db, messages) {
  // A record that commits without the work would lose the message. PostgreSQL refuses this outside a transaction.
  await db.query("SAVEPOINT inbox; RELEASE inbox");
  const { rows } = await db.query(CLAIM, [messages[0].consumer, messages.map((message) => message.id)]);
  const claimed = new Set(rows.map((row) => row.message_id));
  return messages.filter((message) => claimed.has(message.id));
}
