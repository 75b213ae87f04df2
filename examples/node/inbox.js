// Makes a message that aftercommit posts take effect once.

const CLAIM = "INSERT INTO inbox_messages (consumer_name, message_id) VALUES ($1, $2) ON CONFLICT DO NOTHING";

/**
 * Inserts the inbox record. Returns false for a duplicate, whose work must be skipped.
 * @param {import("pg").ClientBase} db
 * @param {string} webhookId
 * @returns {Promise<boolean>}
 */
export async function claim(db, webhookId) {
  // A record that commits without the work would lose the message. PostgreSQL refuses this outside a transaction.
  await db.query("SAVEPOINT inbox; RELEASE inbox");
  const [consumer, messageId] = webhookId.split(":").map(decodeURIComponent);
  const result = await db.query(CLAIM, [consumer, messageId]);
  return result.rowCount === 1;
}
