// Event types, their JSON, and the messages that deliver them.

import { isDeepStrictEqual } from "node:util";
import type { StandardSchemaV1 } from "@standard-schema/spec";
import { Refused } from "./errors.ts";

/** A declared event type. Producers pass an `Input`, and handlers get an `Output`. */
export interface EventType<Input = unknown, Output = Input> {
  readonly topic: string;
  readonly name: string;
  readonly version: number;
  readonly schema: StandardSchemaV1<Input, Output>;
  key?(event: Output): string | number | bigint;
}

/** What is known of a delivery beside its event. */
export interface Message {
  readonly id: string;
  /** The name in the inbox, which stays the same after a rename. */
  readonly consumer: string;
  /** It is the same on every attempt and replay. Pass it to the API that an external handler calls. */
  readonly idempotencyKey: string;
  readonly attempt: number;
  readonly isLastAttempt: boolean;
  readonly correlationId: string | undefined;
  readonly headers: Readonly<Record<string, string>>;
}

export interface Delivery {
  readonly event: unknown;
  readonly message: Message;
}

/** One message of a request. */
export interface CloudEvent {
  inboxid: string;
  inboxconsumer: string;
  idempotencykey: string;
  attempt: number;
  lastattempt: boolean;
  correlationid?: string;
  messageheaders?: string;
  data?: unknown;
}

export function decodeRequest(type: EventType, body: string): Delivery[] {
  return (parse(body) as CloudEvent[]).map((item) => ({
    event: validated(type, item.data, Refused),
    message: {
      id: item.inboxid,
      consumer: item.inboxconsumer,
      idempotencyKey: item.idempotencykey,
      attempt: item.attempt,
      isLastAttempt: item.lastattempt,
      correlationId: item.correlationid,
      headers: JSON.parse(item.messageheaders ?? "{}"),
    },
  }));
}

/** Returns an event's JSON and key. One that its consumers would refuse fails while its transaction can roll back. */
export function encode(type: EventType, input: unknown): { json: string; key: string | null } {
  const event = validated(type, input, TypeError);
  let json = stringify(withFieldsOf(event, input));
  const reread = validate(type, parse(json));
  if (reread.issues || !isDeepStrictEqual(reread.value, event)) {
    // A transformation has changed the fields.
    json = stringify(input);
    validated(type, parse(json), TypeError);
  }
  if (!type.key) {
    return { json, key: null };
  }
  const key = type.key(event) ?? "";
  if (key === "" || typeof key === "object") {
    throw new TypeError(`this ${type.name} has no key, so it would have no order; return a string or a number`);
  }
  return { json, key: String(key) };
}

/**
 * Returns `input` without the fields that the schema strips, and with its defaults. The output itself would not do,
 * because the consumer transforms the values again.
 */
function withFieldsOf(output: unknown, input: unknown): unknown {
  if (Array.isArray(output) && Array.isArray(input)) {
    return input.map((item, index) => withFieldsOf(output[index], item));
  }
  const isRecord = typeof output === "object" && output?.constructor === Object;
  if (isRecord && typeof input === "object" && input !== null) {
    const fields = Object.entries(output).map(([key, value]) => [key, withFieldsOf(value, Reflect.get(input, key))]);
    return Object.fromEntries(fields);
  }
  return input === undefined ? output : input;
}

/** As `JSON.parse`, but an integer that a number would round becomes a `bigint`. */
export function parse(json: string): unknown {
  if (!/[:,[]\s*-?\d{16}/.test(json)) {
    return JSON.parse(json);
  }
  return JSON.parse(json, (_, value, context?: { source?: string }) => {
    const isRounded = typeof value === "number" && !Number.isSafeInteger(value);
    return isRounded && context?.source?.match(/^-?\d+$/) ? BigInt(context.source) : value;
  });
}

/** As `JSON.stringify`, but a `bigint` becomes a number with all its digits. */
export function stringify(value: unknown): string {
  const { rawJSON } = JSON as unknown as { rawJSON(text: string): object };
  return JSON.stringify(value ?? null, (_, member) => (typeof member === "bigint" ? rawJSON(`${member}`) : member));
}

function validated(type: EventType, value: unknown, Failure: new (text: string) => Error): unknown {
  const result = validate(type, value);
  if (!result.issues) {
    return result.value;
  }
  const issues = result.issues.map(({ path = [], message }) => {
    const steps = path.map((step) => String(typeof step === "object" ? step.key : step));
    return `${["data", ...steps].join(".")}: ${message}`;
  });
  throw new Failure(`invalid ${type.name}: ${issues.join("; ")}`);
}

/** It is synchronous, so that the INSERT of an `append` precedes the COMMIT even if the caller does not wait. */
function validate(type: EventType, value: unknown): StandardSchemaV1.Result<unknown> {
  const result = type.schema["~standard"].validate(value);
  if (result instanceof Promise) {
    throw new TypeError(`the schema of ${type.name} is asynchronous; move that check to its handler`);
  }
  return result;
}
