// A transactional inbox and outbox. Declare events and handlers on a `Bus`, and run its worker.

export { Bus } from "./bus.ts";
export type { Connection, Database } from "./database.ts";
export type { BusOptions, CronOptions, HandlerOptions, Settings } from "./declarations.ts";
export type { Reply } from "./delivery.ts";
export { DuplicateEventError, Refused, TransactionError } from "./errors.ts";
export type { EventType, Message } from "./events.ts";
export type { RunOptions } from "./worker.ts";
