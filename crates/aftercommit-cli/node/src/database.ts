// The interface of a driver's adapter.

/** A connection to PostgreSQL. */
export interface Connection {
  /** Runs a statement with the parameters `$1`, `$2` and so on. */
  query(sql: string, values: unknown[]): Promise<{ rows: Record<string, unknown>[] }>;
}

/** An adapter for a driver or an ORM. `Tx` is what its users run a transaction's statements on. */
export interface Database<Tx> {
  /** Returns the database's URL for the program. */
  url(): string;
  /** Runs `work` in a transaction. It rejects unless that has committed, even if `work` has caught an error. */
  transaction<R>(work: (tx: Tx) => Promise<R>): Promise<R>;
  /** Returns the connection, which is one object throughout a transaction, or `undefined` if `tx` has none open. */
  connection(tx: Tx): Connection | undefined;
}
