-- `has_bare_key` marks a message whose first attempt had its id alone as the idempotency key, as under schema 3. Its later attempts
-- must have the same key. New rows set it to false. `is_prepared` marks one whose transaction before the call has committed.
ALTER TABLE {leases} ADD COLUMN has_bare_key INTEGER NOT NULL DEFAULT 1;
ALTER TABLE {leases} ADD COLUMN is_prepared INTEGER NOT NULL DEFAULT 0;
