// Tests handlers and producers in the test's own process, on the real tables.

import { randomUUIDv7 } from "node:crypto";
import type { Bus } from "./bus.ts";
import type { Route } from "./declarations.ts";
import { Batch } from "./delivery.ts";
import { type CloudEvent, type EventType, encode, parse, stringify } from "./events.ts";

export interface DeliverOptions {
  /** How often the same message is delivered, by default once. */
  times?: number;
  /** The only consumer that gets it. By default, all do that handle its type. */
  consumer?: string;
  isLastAttempt?: boolean;
}

export interface Appended {
  type: string;
  data: unknown;
}

export interface Scheduled extends Appended {
  id: string;
  at: Date;
}

/** Delivers events to a bus's handlers, and reads its outbox. The tables must exist; see `Bus.migrate`. */
export class Harness<Tx> {
  readonly #bus: Bus<Tx>;

  constructor(bus: Bus<Tx>) {
    this.#bus = bus;
  }

  /** Delivers one message. It rejects with a handler's error. */
  async deliver<I>(type: EventType<I, unknown>, event: NoInfer<I>, options: DeliverOptions = {}): Promise<void> {
    const isSelected = (route: Route<Tx>): boolean => route.consumer === (options.consumer ?? route.consumer);
    const routes = [...this.#bus.routes.values()].filter((route) => route.type === type && isSelected(route));
    await this.#send(type.name, routes, parse(encode(type, event).json), options);
  }

  /** Runs the recurring job `CONSUMER.NAME` for this time. */
  async occur(name: string, at: Date): Promise<void> {
    const routes = [...this.#bus.routes.values()].filter((route) => route.recurring && route.type.name === name);
    await this.#send(name, routes, { at }, {});
  }

  /** Returns the events in the outbox, oldest first. */
  async appended(): Promise<Appended[]> {
    const rows = await this.#read("outbox_events", "position");
    return rows.map(toAppended);
  }

  /** Returns the scheduled events, earliest first. */
  async scheduled(): Promise<Scheduled[]> {
    const rows = await this.#read("outbox_scheduled", "not_before, position");
    return rows.map((row) => ({ ...toAppended(row), id: String(row.event_id), at: new Date(row.not_before as Date) }));
  }

  /** Deletes all inbox records and events, so that the next test starts without them. */
  async clear(): Promise<void> {
    for (const table of ["inbox_messages", "outbox_events", "outbox_scheduled"]) {
      await this.#bus.store.run(`DELETE FROM ${this.#bus.store.table(table)}`);
    }
  }

  async #send(name: string, routes: Route<Tx>[], data: unknown, options: DeliverOptions): Promise<void> {
    if (routes.length === 0) {
      throw new Error(`no handler takes ${name}; import its module, or correct the name`);
    }
    const id = randomUUIDv7();
    for (let delivery = 0; delivery < (options.times ?? 1); delivery++) {
      for (const route of routes) {
        const message: CloudEvent = {
          inboxconsumer: route.consumer,
          inboxid: id,
          idempotencykey: `${route.consumer}:${id}`,
          attempt: 1,
          lastattempt: options.isLastAttempt ?? false,
          data,
        };
        await new Batch(this.#bus.store, route).handle(stringify([message]));
      }
    }
  }

  #read(table: string, order: string): Promise<Record<string, unknown>[]> {
    const { store } = this.#bus;
    return store.run(`SELECT event_id, event_type, payload, ${order} FROM ${store.table(table)} ORDER BY ${order}`);
  }
}

function toAppended(row: Record<string, unknown>): Appended {
  return { type: String(row.event_type), data: parse(String(row.payload)) };
}
