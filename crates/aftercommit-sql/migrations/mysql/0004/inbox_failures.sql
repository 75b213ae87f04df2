-- `gap_sequence` is an early event's number, and `gap_last_applied` its aggregate's last applied number when it was stored.
-- `awaits` is set while the row can run again by itself, after traffic or with a route. `route_version` is that route's version.
-- A dead letter with `blocks_key` blocks its key wherever a retry does.
--
-- The new names also stop a consumer of schema 3 that has no heartbeat: its statements fail before it can pass a blocked key.
SET @aftercommit = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = {schema} AND table_name = '{prefix}inbox_failures' AND column_name = 'awaits'), 'DO 0',
    CONCAT('ALTER TABLE ', {quoted_schema}, '.{prefix}inbox_failures
        RENAME COLUMN sequence TO gap_sequence,
        RENAME COLUMN last_applied TO gap_last_applied,
        ADD COLUMN awaits varchar(16),
        ADD COLUMN route_version varbinary(1024),
        ADD COLUMN blocks_key boolean NOT NULL DEFAULT false,
        ADD KEY blocking (blocks_key, key_id)'));
PREPARE aftercommit FROM @aftercommit;
EXECUTE aftercommit;

-- Schema 3 blocked such a key with a copy that was never due. Its `last_applied` was -2^40 less the dead letter's id.
UPDATE {failures} AS p STRAIGHT_JOIN {failures} AS d ON d.id = -1099511627776 - p.gap_last_applied
SET d.blocks_key = true WHERE p.gap_last_applied <= -1099511627776 AND d.state = 'dead';
UPDATE {failure_keys} SET due_at = utc_timestamp(6)
WHERE owner IS NULL AND key_id IN (SELECT key_id FROM {failures} WHERE gap_last_applied <= -1099511627776);
DELETE FROM {failures} WHERE gap_last_applied <= -1099511627776;
DELETE FROM {failure_keys} WHERE owner IS NULL
    AND NOT EXISTS (SELECT 1 FROM {failures} AS f WHERE f.waiting_key = {failure_keys}.key_id);

-- Its other negative values were triggers: -1 for a retry and -2 for a dead letter that awaited traffic, and from -16 down a route
-- without a version, with one that is not a number, and with version 0, 1 and so on.
UPDATE {failures} SET
    awaits = CASE
        WHEN state = 'retrying' AND gap_last_applied = -1 THEN 'traffic'
        WHEN state = 'dead' AND gap_last_applied = -2 THEN 'traffic'
        WHEN state = 'dead' AND gap_last_applied <= -16 THEN 'route' END,
    route_version = CASE
        WHEN gap_last_applied = -17 THEN 'other'
        WHEN gap_last_applied <= -18 THEN CAST(-18 - gap_last_applied AS char) END,
    gap_last_applied = NULL
WHERE gap_last_applied < 0;
