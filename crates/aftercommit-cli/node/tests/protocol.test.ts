// The cases that both packages run.

import assert from "node:assert/strict";
import { test } from "node:test";
import { parse } from "smol-toml";
import { Webhook } from "standardwebhooks";
import shared from "../../package-cases.json" with { type: "json" };
import { configFiles } from "../dist/config.js";
import { DRIVERS, effects, openShop, rows, SECRET } from "./shop.ts";

function send(bus, request) {
  const messages = request.messages.map(([id, name, next]) => ({
    inboxconsumer: request.inbox ?? request.to,
    inboxid: id,
    idempotencykey: `key-${id}`,
    correlationid: "checkout",
    attempt: 1,
    lastattempt: false,
    data: { name, next },
  }));
  const body = Buffer.from(JSON.stringify(messages));
  const now = new Date();
  const headers = new Headers({
    "Webhook-Id": "batch-1",
    "Webhook-Timestamp": String(Math.floor(now.getTime() / 1000)),
    "Webhook-Signature": new Webhook(request.secret ?? SECRET).sign("batch-1", now, body),
    "X-Aftercommit-Route": `${request.to}/job.requested/1`,
  });
  return bus.receive(headers, body);
}

for (const [name, driver] of Object.entries(DRIVERS)) {
  for (const expected of shared.cases) {
    test(`${name}: ${expected.name}`, async (context) => {
      context.mock.method(console, "error", () => {});
      const { bus, calls } = await openShop(driver);
      for (const request of expected.requests) {
        if (request.is_restored) {
          await rows("DELETE FROM aftercommit.inbox_messages");
        }
        const { status, text } = await send(bus, request);
        assert.equal(status, request.status, text);
        assert.ok(text.includes(request.text ?? ""), text);
      }
      assert.deepEqual(await effects(), expected.effects ?? []);
      assert.deepEqual(calls, expected.calls ?? []);
      const records = "SELECT consumer_name, message_id, event_type FROM aftercommit.inbox_messages ORDER BY 2";
      assert.deepEqual(await rows(records), expected.records ?? []);
      const events = "SELECT event_id, aggregate_id, correlation_id FROM aftercommit.outbox_events ORDER BY position";
      assert.deepEqual(await rows(events), expected.events ?? []);
    });
  }
}

test("the config files", async () => {
  const { bus } = await openShop(DRIVERS.pg);
  const files = Object.fromEntries(configFiles(bus).map(([name, text]) => [name, parse(text)]));
  assert.deepEqual(structuredClone(files), shared.configs);
});
