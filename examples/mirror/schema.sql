-- The original, from which Debezium captures changes.
CREATE TABLE products (
    id integer PRIMARY KEY,
    name text NOT NULL,
    description text,
    price numeric(12, 2),
    released date,
    updated timestamp,
    checked timestamptz,
    in_stock boolean NOT NULL
);

-- The copy, which `aftercommit consume` maintains.
CREATE TABLE products_copy (LIKE products INCLUDING ALL);
