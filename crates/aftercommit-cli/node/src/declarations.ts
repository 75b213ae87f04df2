// The methods that declare events and handlers.

import type { StandardSchemaV1 } from "@standard-schema/spec";
import type { Database } from "./database.ts";
import type { EventType, Message } from "./events.ts";
import { Store } from "./store.ts";

export const ROUTE_HEADER = "x-aftercommit-route";

const DEFAULT_TIMEOUT_MS = 30_000;

/** The package's guarantee depends on these keys of a config file. */
const OWN_KEYS = ["batch_format", "consumer", "database", "on", "other_types", "secret", "topics", "verify"];

const OCCURRENCE: StandardSchemaV1<unknown, Date> = {
  "~standard": {
    version: 1,
    vendor: "aftercommit",
    validate(body) {
      const at = new Date((body as { at?: string } | undefined)?.at ?? Number.NaN);
      return Number.isNaN(at.getTime()) ? { issues: [{ path: ["at"], message: "expected a time" }] } : { value: at };
    },
  },
};

/** Keys of a config file, such as `retry` or `max_batch`. */
export type Settings = Record<string, unknown>;

export interface BusOptions {
  /** The broker's URL. It defaults to `AFTERCOMMIT_BROKER_URL`, and else to the database itself. */
  broker?: string;
  /** The schema of the tables, by default `aftercommit`. */
  schema?: string;
  /** They apply to every consumer. */
  settings?: Settings;
}

export interface HandlerOptions {
  /** How long a request may take, by default 30 seconds. */
  timeoutMs?: number;
}

export interface CronOptions extends HandlerOptions {
  cron: string;
  /** An IANA time zone, such as `Europe/Berlin`. */
  zone: string;
  /** Which occurrences run after an outage, by default the latest. */
  missed?: "latest" | "all";
}

interface Functions<Tx> {
  /** Runs in the transaction, for each message. `result` is that of `call`. */
  each?(event: unknown, tx: Tx, message: Message, result: unknown): unknown;
  /** Runs in the transaction, for all messages. */
  all?(events: unknown[], tx: Tx): unknown;
  /** Runs before the transaction. */
  call?(event: unknown, message: Message): unknown;
}

export interface Route<Tx> extends Functions<Tx> {
  /** The value of `ROUTE_HEADER` in its requests. */
  name: string;
  consumer: string;
  type: EventType;
  timeoutMs: number;
  recurring?: Settings;
}

/** The events and handlers of a bus. The fields are for the package's own modules. */
export class Declarations<Tx> {
  readonly store: Store<Tx>;
  readonly broker: string | undefined;
  readonly settings: Settings;
  readonly events: EventType[] = [];
  readonly routes = new Map<string, Route<Tx>>();
  readonly consumers = new Map<string, Settings & { ignore?: string[] }>();

  constructor(database: Database<Tx>, { broker, schema = "aftercommit", settings = {} }: BusOptions = {}) {
    this.store = new Store(database, schema);
    this.broker = broker;
    this.settings = checked(settings);
  }

  /** Declares the event type `name` of a topic. Events with the same `key` keep their order, and `null` means none. */
  event<Input, Output>(
    topic: string,
    name: string,
    schema: StandardSchemaV1<Input, Output>,
    options: { key: ((event: Output) => string | number | bigint) | null; version?: number },
  ): EventType<Input, Output> {
    if (typeof options?.key !== "function" && options?.key !== null) {
      throw new TypeError(`${name} has no key; pass { key: (event) => event.id }, or { key: null } for no order`);
    }
    const version = options.version ?? 1;
    if (this.events.some((other) => other.name === name && (other.version === version || other.topic !== topic))) {
      throw new Error(`${name} is already declared; give each event its own type or version`);
    }
    const type = { topic, name, version, schema, key: options.key ?? undefined };
    this.events.push(type);
    return type;
  }

  /** Declares a handler whose writes through `tx` commit once for each message. */
  handler<E>(
    consumer: string,
    type: EventType<unknown, E>,
    handle: (event: E, tx: Tx, message: Message) => unknown,
    options: HandlerOptions = {},
  ): void {
    this.#add(consumer, type, options, { each: (event, tx, message) => handle(event as E, tx, message) });
  }

  /** Declares a handler that gets the events of up to 100 messages, in their order. */
  batch<E>(
    consumer: string,
    type: EventType<unknown, E>,
    handle: (events: E[], tx: Tx) => unknown,
    options: HandlerOptions = {},
  ): void {
    this.#add(consumer, type, options, { all: handle });
  }

  /** Declares a `call` that runs outside any transaction, at least once, and a `commit` that stores its result once. */
  external<E, R>(
    consumer: string,
    type: EventType<unknown, E>,
    handler: HandlerOptions & {
      call: (event: E, message: Message) => R | Promise<R>;
      commit?: (event: E, result: R, tx: Tx, message: Message) => unknown;
    },
  ): void {
    this.#add(consumer, type, handler, {
      call: (event, message) => handler.call(event as E, message),
      each: (event, tx, message, result) => handler.commit?.(event as E, result as R, tx, message),
    });
  }

  /** Declares a recurring job, which gets the time of each occurrence. */
  cron(
    consumer: string,
    name: string,
    options: CronOptions,
    run: (at: Date, tx: Tx, message: Message) => unknown,
  ): void {
    const { cron, zone, missed = "latest" } = options;
    const type = { topic: `${consumer}-recurring`, name: `${consumer}.${name}`, version: 1, schema: OCCURRENCE };
    const recurring = { cron, zone, missed, topic: type.topic };
    this.#add(consumer, type, options, { recurring, each: (at, tx, message) => run(at as Date, tx, message) });
  }

  /** Sets keys of a consumer's config file. `ignore` lists event types that it acknowledges without a handler. */
  consumer(name: string, settings: Settings & { ignore?: string[] }): void {
    this.consumers.set(name, { ...this.consumers.get(name), ...checked(settings) });
  }

  #add(
    consumer: string,
    type: EventType,
    options: HandlerOptions,
    rest: Functions<Tx> & { recurring?: Settings },
  ): void {
    const name = [consumer, type.name, type.version].map(encodeURIComponent).join("/");
    if (this.routes.has(name)) {
      const fix = "call both functions from one handler, or give this one its own consumer";
      throw new Error(`the consumer ${consumer} already handles ${type.name}; ${fix}`);
    }
    this.routes.set(name, { name, consumer, type, timeoutMs: options.timeoutMs ?? DEFAULT_TIMEOUT_MS, ...rest });
    this.consumer(consumer, {});
  }
}

function checked(settings: Settings): Settings {
  const own = OWN_KEYS.find((key) => key in settings);
  if (own) {
    throw new TypeError(`the package sets \`${own}\` itself; remove it`);
  }
  return settings;
}
