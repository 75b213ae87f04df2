-- `has_bare_key` marks a message whose first attempt had its id alone as the idempotency key, as under schema 3. Its later attempts
-- must have the same key. New rows set it to false. `is_prepared` marks one whose transaction before the call has committed.
SET @aftercommit = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = {schema} AND table_name = '{prefix}inbox_leases' AND column_name = 'has_bare_key'), 'DO 0',
    CONCAT('ALTER TABLE ', {quoted_schema}, '.{prefix}inbox_leases ADD COLUMN has_bare_key boolean NOT NULL DEFAULT true, ',
        'ADD COLUMN is_prepared boolean NOT NULL DEFAULT false'));
PREPARE aftercommit FROM @aftercommit;
EXECUTE aftercommit;
