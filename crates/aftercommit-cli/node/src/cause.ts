// Event ids that are the same whenever a consumer handles the same message.
//
// They equal those of the Rust library. Other systems deduplicate by them, so the derivation may never change.

import { createHash } from "node:crypto";

const TIME_ORDERED = /^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}$/i;

/** One call for one message. */
export class Cause {
  readonly correlationId: string | undefined;
  readonly #consumer: string;
  readonly #messageId: string;
  readonly #ordinals = new Map<string, number>();

  constructor(consumer: string, messageId: string, correlationId?: string) {
    this.correlationId = correlationId;
    this.#consumer = consumer;
    this.#messageId = messageId;
  }

  nextEventId(topic: string, type: string, key: string | null): string {
    // The type is also the routing key.
    const kind = digest(topic, type, type, key ?? "");
    const ordinal = (this.#ordinals.get(kind.toString("hex")) ?? 0) + 1;
    this.#ordinals.set(kind.toString("hex"), ordinal);
    const bits = digest("transaction", this.#consumer, this.#messageId, kind, bigEndian(ordinal));
    const isTimeOrdered = TIME_ORDERED.test(this.#messageId);
    if (isTimeOrdered) {
      bits.write(this.#messageId.replace("-", "").slice(0, 12), "hex");
    }
    // The version and the variant of RFC 9562.
    bits.writeUInt8((bits.readUInt8(6) & 0x0f) | (isTimeOrdered ? 0x70 : 0x80), 6);
    bits.writeUInt8((bits.readUInt8(8) & 0x3f) | 0x80, 8);
    return bits.toString("hex").replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  }
}

function digest(...parts: (string | Buffer)[]): Buffer {
  const hash = createHash("sha256");
  for (const part of parts) {
    hash.update(bigEndian(Buffer.byteLength(part))).update(part);
  }
  return hash.digest().subarray(0, 16);
}

function bigEndian(value: number): Buffer {
  const bytes = Buffer.alloc(8);
  bytes.writeBigUInt64BE(BigInt(value));
  return bytes;
}
