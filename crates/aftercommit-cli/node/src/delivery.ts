// Verifies a request of the program, and runs its messages' handler.

import { inspect } from "node:util";
import { Webhook } from "standardwebhooks";
import { Cause } from "./cause.ts";
import { type Declarations, ROUTE_HEADER, type Route } from "./declarations.ts";
import { Refused } from "./errors.ts";
import { type Delivery, decodeRequest } from "./events.ts";
import type { Store } from "./store.ts";

/** The status and the plain text to respond with. */
export interface Reply {
  status: number;
  text: string;
}

export type RequestHeaders = Headers | Record<string, string | string[] | undefined>;

/** The messages of one request. They commit together or not at all. */
export class Batch<Tx> {
  isClaiming = false;
  readonly #store: Store<Tx>;
  readonly #route: Route<Tx>;

  constructor(store: Store<Tx>, route: Route<Tx>) {
    this.#store = store;
    this.#route = route;
  }

  async handle(body: string): Promise<void> {
    const deliveries = decodeRequest(this.#route.type, body);
    this.isClaiming = true;
    if (!this.#route.call) {
      return this.#commit(deliveries, undefined);
    }
    for (const delivery of deliveries) {
      const { event, message } = delivery;
      if (!(await this.#store.hasRecord(message.consumer, message.id))) {
        this.isClaiming = false;
        await this.#commit([delivery], await this.#route.call(event, message));
      }
    }
  }

  async #commit(deliveries: Delivery[], result: unknown): Promise<void> {
    const store = this.#store;
    const route = this.#route;
    const consumer = deliveries[0]?.message.consumer ?? route.consumer;
    const ids = deliveries.map(({ message }) => message.id);
    await store.database.transaction(async (tx) => {
      const newIds = await store.claim(tx, consumer, route.type.name, ids);
      this.isClaiming = false;
      // A copy within the batch is a duplicate too.
      const claimed = deliveries.filter(({ message }) => newIds.delete(message.id));
      if (route.all && claimed.length > 0) {
        const events = claimed.map(({ event }) => event);
        await route.all(events, tx);
        return;
      }
      for (const { event, message } of claimed) {
        const cause = new Cause(consumer, message.id, message.correlationId);
        await store.causedBy(tx, cause, () => route.each?.(event, tx, message, result));
      }
    });
  }
}

export async function receive<Tx>(
  bus: Declarations<Tx>,
  secret: string,
  given: RequestHeaders,
  body: Uint8Array,
): Promise<Reply> {
  if (!(body instanceof Uint8Array)) {
    throw new TypeError("the signature covers the body's bytes; pass them before any middleware parses them");
  }
  const headers = (given instanceof Headers ? Object.fromEntries(given) : given) as Record<string, string>;
  const webhook = new Webhook(secret);
  try {
    webhook.verify(body, headers, { jsonParse: false });
  } catch {
    return { status: 401, text: "wrong signature" };
  }
  const route = bus.routes.get(headers[ROUTE_HEADER] ?? "");
  if (!route) {
    return { status: 404, text: "this process has not declared the handler; import its module" };
  }
  const batch = new Batch(bus.store, route);
  try {
    await batch.handle(new TextDecoder().decode(body));
    return { status: 204, text: "" };
  } catch (error) {
    if (error instanceof Refused) {
      return { status: 422, text: error.message };
    }
    console.error(`the handler of ${route.type.name} has failed for the consumer ${route.consumer}:`, error);
    // A stale connection or a full pool is not the message's fault, and status 429 spends no attempt.
    return { status: batch.isClaiming ? 429 : 500, text: describe(error) };
  }
}

/** The secret of handlers that are mounted in an application. */
export function sharedSecret(): string {
  if (!process.env.AFTERCOMMIT_SECRET) {
    throw new Error("AFTERCOMMIT_SECRET is not set; give the application and the worker the same secret");
  }
  return process.env.AFTERCOMMIT_SECRET;
}

/** The cause comes first, because a dead letter keeps only the start, and Drizzle's own text is the whole statement. */
function describe(error: unknown): string {
  if (!(error instanceof Error)) {
    return inspect(error);
  }
  return error.cause instanceof Error ? `${error.cause}; it caused ${error}` : String(error);
}
