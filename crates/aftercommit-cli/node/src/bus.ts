// What an application does with its declarations.

import { Cause } from "./cause.ts";
import { environment } from "./config.ts";
import { Declarations } from "./declarations.ts";
import { type Reply, type RequestHeaders, receive, sharedSecret } from "./delivery.ts";
import type { EventType } from "./events.ts";
import { migrate } from "./program.ts";
import { type RunOptions, work } from "./worker.ts";

const MAX_ID_BYTES = 255;

/** The events and handlers of an application, whose transactions have the type `Tx`. */
export class Bus<Tx> extends Declarations<Tx> {
  /**
   * Appends an event in the transaction `tx`, and returns its id. It is published if that commits.
   * @throws `TransactionError` outside a transaction, and `DuplicateEventError` if the outbox has the `id`.
   */
  append<I>(tx: Tx, type: EventType<I, unknown>, event: NoInfer<I>, options: { id?: string } = {}): Promise<string> {
    return this.store.append(tx, type, event, options.id);
  }

  /** As `append`, but the event is published at a time or after a delay. */
  async schedule<I>(
    tx: Tx,
    type: EventType<I, unknown>,
    event: NoInfer<I>,
    options: { id?: string } & ({ at: Date } | { delayMs: number }),
  ): Promise<string> {
    const at = "at" in options ? options.at : new Date(Date.now() + options.delayMs);
    if (!(at instanceof Date) || Number.isNaN(at.getTime())) {
      throw new TypeError("the event has no valid time; pass a Date as `at`, or a number as `delayMs`");
    }
    return this.store.append(tx, type, event, options.id, at);
  }

  /** Cancels a scheduled event in the transaction `tx`. Returns `false` if it is unknown or already due. */
  cancel(tx: Tx, id: string): Promise<boolean> {
    return this.store.cancel(tx, id);
  }

  /** Commits `run` once for each id of a sender, such as a webhook's. Returns `false` for a duplicate. */
  async once(sender: string, id: string, run: (tx: Tx) => unknown): Promise<boolean> {
    if (this.consumers.has(sender)) {
      throw new Error(`${sender} is a consumer, whose records would be pruned; give the sender its own name`);
    }
    if (typeof id !== "string" || id === "" || Buffer.byteLength(id) > MAX_ID_BYTES) {
      throw new TypeError(`the id must be a string of 1 to ${MAX_ID_BYTES} bytes`);
    }
    return this.store.database.transaction(async (tx) => {
      const claimed = await this.store.claim(tx, sender, null, [id]);
      if (claimed.size > 0) {
        await this.store.causedBy(tx, new Cause(sender, id), () => run(tx));
      }
      return claimed.size > 0;
    });
  }

  /** Creates or upgrades the inbox and outbox tables. A worker does that too. */
  migrate(): Promise<void> {
    return migrate(environment(this));
  }

  /** Handles the program's request in a route of your own application. It needs `AFTERCOMMIT_SECRET`. */
  receive(headers: RequestHeaders, body: Uint8Array): Promise<Reply> {
    return receive(this, sharedSecret(), headers, body);
  }

  /** Runs a worker until SIGTERM or Ctrl-C, and returns the exit code. */
  run(options: RunOptions = {}): Promise<number> {
    return work(this, options);
  }
}
