-- `has_bare_key` marks a message whose first attempt had its id alone as the idempotency key, as under schema 3. Its later attempts
-- must have the same key. New rows set it to false.
ALTER TABLE {leases} ADD COLUMN has_bare_key INTEGER NOT NULL DEFAULT 1;
