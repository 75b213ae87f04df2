// The errors of the package.

/** Throw it in a handler if no retry can succeed. The message becomes a dead letter with this text. */
export class Refused extends Error {
  override name = "Refused";
}

/** An operation needs an open transaction, or a handler has ended its own. */
export class TransactionError extends Error {
  override name = "TransactionError";
}

/** The outbox already has an event with this id. */
export class DuplicateEventError extends Error {
  override name = "DuplicateEventError";
}
