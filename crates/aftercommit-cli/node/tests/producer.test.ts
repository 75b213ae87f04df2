// Appending, scheduling, cancelling and deduplicating, and the harness that shows them.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { Bus, DuplicateEventError, TransactionError } from "aftercommit";
import { nodePostgres } from "aftercommit/pg";
import pg from "pg";
import { z } from "zod";
import { DRIVERS, effects, openShop, pool, rows } from "./shop.ts";

const LATER = new Date("2040-01-01T03:00:00+01:00");

for (const [name, driver] of Object.entries(DRIVERS)) {
  test(`${name}: nothing runs outside a transaction`, async () => {
    const { bus, harness, Done } = await openShop(driver);
    const ended = await driver.begin(async (tx) => tx);
    for (const tx of [driver.outside, ended, undefined]) {
      await assert.rejects(bus.append(tx, Done, { name: "a" }), TransactionError);
      await assert.rejects(bus.schedule(tx, Done, { name: "a" }, { at: LATER }), TransactionError);
      await assert.rejects(bus.cancel(tx, "a"), TransactionError);
    }
    assert.deepEqual(await harness.appended(), []);
  });

  test(`${name}: an event commits and rolls back with its transaction`, async () => {
    const { bus, harness, Done } = await openShop(driver);
    const failed = driver.begin(async (tx) => {
      await bus.append(tx, Done, { name: "lost" });
      throw new RangeError();
    });
    await assert.rejects(failed, RangeError);
    const data = { name: "é", note: "\\ \0 $1" };
    await driver.begin(async (tx) => {
      void bus.append(tx, Done, data);
    });
    assert.deepEqual(await harness.appended(), [{ type: "job.done", data }]);
  });

  test(`${name}: a given id must be new`, async () => {
    const { bus, Done } = await openShop(driver);
    await driver.begin(async (tx) => {
      await bus.append(tx, Done, { name: "a" }, { id: "a" });
      await assert.rejects(bus.append(tx, Done, { name: "a" }, { id: "a" }), DuplicateEventError);
      await assert.rejects(bus.schedule(tx, Done, { name: "a" }, { id: "a", at: LATER }), DuplicateEventError);
    });
  });

  test(`${name}: a scheduled event can be cancelled once`, async () => {
    const { bus, harness, Done } = await openShop(driver);
    await driver.begin((tx) => bus.schedule(tx, Done, { name: "a" }, { id: "a", at: LATER }));
    const soon = await driver.begin((tx) => bus.schedule(tx, Done, { name: "b" }, { delayMs: 900_000 }));
    const [first, second] = await harness.scheduled();
    assert.equal(first.id, soon);
    assert.ok(Date.now() < first.at && first.at <= Date.now() + 900_000);
    assert.deepEqual(second, { id: "a", at: LATER, type: "job.done", data: { name: "a", note: "" } });
    assert.equal(await driver.begin((tx) => bus.cancel(tx, "a")), true);
    assert.equal(await driver.begin((tx) => bus.cancel(tx, "a")), false);
    assert.deepEqual(await harness.scheduled(), [first]);
  });

  test(`${name}: a webhook takes effect once, also after a lost connection`, async () => {
    const { bus, write, act } = await openShop(driver);
    const receive = (next) =>
      bus.once("stripe", "evt-1", async (tx) => {
        await write(tx, "paid");
        await act(tx, { name: "a", next });
      });
    await assert.rejects(receive("fail"), /closed/);
    await assert.rejects(receive("disconnect"));
    assert.deepEqual([await receive(), await receive()], [true, false]);
    assert.deepEqual(await effects(), ["paid"]);
    assert.equal(pool.idleCount, pool.totalCount);
  });

  test(`${name}: the harness delivers twice with one effect`, async () => {
    const { harness, Requested, Done } = await openShop(driver);
    await harness.deliver(Requested, { name: "a", next: "append" }, { times: 2, consumer: "single" });
    assert.deepEqual(
      await harness.appended(),
      Array(2).fill({ type: "job.done", data: { name: "a", note: "append" } }),
    );
    await harness.deliver(Requested, { name: "b" }, { times: 2 });
    await harness.occur("reports.nightly", LATER);
    assert.deepEqual(await effects(), ["a", "b", "b", "b receipt", LATER.toISOString()]);
    await assert.rejects(harness.deliver(Requested, { name: "c", next: "fail" }), /closed/);
    await assert.rejects(harness.deliver(Done, { name: "a" }), /no handler/);
  });
}

test("a handler gets what was appended, and the payload has nothing else", async () => {
  const { bus, harness } = await openShop(DRIVERS.pg);
  const cents = z.number().transform((euros) => euros * 100);
  const cases = [
    [z.object({ id: z.int() }), { id: 1, password: "hunter2" }, '{"id":1}', { id: 1 }],
    [z.object({ price: cents }), { price: 2 }, '{"price":2}', { price: 200 }],
    [z.object({ price: cents }), { price: 2, password: "hunter2" }, '{"price":2}', { price: 200 }],
    [z.object({ id: z.coerce.bigint() }), { id: 2n ** 53n + 1n }, '{"id":9007199254740993}', { id: 2n ** 53n + 1n }],
    [z.object({ at: z.coerce.date() }), { at: LATER }, `{"at":"${LATER.toISOString()}"}`, { at: LATER }],
  ];
  for (const [index, [schema, input, payload, output]] of cases.entries()) {
    const type = bus.event("cases", `case.${index}`, schema, { key: null });
    const id = await DRIVERS.pg.begin((tx) => bus.append(tx, type, input));
    const stored = await rows(
      `SELECT convert_from(payload, 'UTF8') FROM aftercommit.outbox_events WHERE event_id = '${id}'`,
    );
    assert.deepEqual(stored, [payload]);
    const received = [];
    bus.handler("cases", type, (event) => received.push(event));
    await harness.deliver(type, input);
    assert.deepEqual(received, [output]);
  }
});

test("an event that no consumer could read or order is refused", async () => {
  const { bus, Done } = await openShop(DRIVERS.pg);
  const Dated = bus.event("cases", "dated", z.object({ at: z.date() }), { key: null });
  await DRIVERS.pg.begin(async (tx) => {
    await assert.rejects(bus.append(tx, Dated, { at: LATER }), /invalid dated: data.at/);
    await assert.rejects(bus.append(tx, Done, { name: "" }), /no key/);
    await assert.rejects(bus.schedule(tx, Done, { name: "a" }, {}), /no valid time/);
  });
});

test("a declaration that would lose work is refused", async () => {
  const { bus, Requested } = await openShop(DRIVERS.pg);
  assert.throws(() => bus.handler("single", Requested, () => {}), /already handles/);
  assert.throws(() => bus.event("jobs", "job.requested", z.object({}), { key: null }), /already declared/);
  assert.throws(() => bus.event("jobs", "job.keyless", z.object({}), {}), /no key/);
  assert.throws(() => bus.consumer("single", { verify: false }), /verify/);
  assert.throws(() => new Bus(nodePostgres(new pg.Client())), /Pool/);
});

test("the URL keeps the pool's password and TLS", () => {
  const urlOf = (options) => nodePostgres(new pg.Pool(options)).url();
  const server = { host: "db.example", port: 6, user: "app", password: "a&b c", database: "shop" };
  const expected = "postgres://?host=db.example&port=6&user=app&password=a%26b%20c&dbname=shop&sslmode=verify-full";
  assert.equal(urlOf({ ...server, ssl: true }), expected);
  assert.equal(urlOf({ connectionString: "postgres://app:a%26b%20c@db.example:6/shop?sslmode=verify-full" }), expected);
  assert.throws(() => urlOf({ ...server, ssl: { ca: "inline" } }), /`url`/);
});

test("drizzle-kit push leaves the tables alone", async () => {
  const { bus, harness, Done } = await openShop(DRIVERS.drizzle);
  await DRIVERS.drizzle.begin((tx) => bus.append(tx, Done, { name: "a" }));
  const options = ["--force", "--dialect=postgresql", "--schema=tests/schema.ts", `--url=${process.env.DATABASE_URL}`];
  // Otherwise it asks whether the new table is a renamed one.
  await pool.query("ALTER TABLE effects SET SCHEMA aftercommit");
  const output = execFileSync("node_modules/.bin/drizzle-kit", ["push", ...options], { encoding: "utf8" });
  await pool.query("ALTER TABLE aftercommit.effects SET SCHEMA public");
  assert.deepEqual(await rows("SELECT count(*) FROM parcels"), ["0"], output);
  assert.equal((await harness.appended()).length, 1);
});
