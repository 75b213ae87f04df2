-- `gap_sequence` is an early event's number, and `gap_last_applied` its aggregate's last applied number when it was stored.
-- `awaits` is set while the row can run again by itself, after traffic or with a route. `route_version` is that route's version.
-- A dead letter with `blocks_key` blocks its key wherever a retry does.
--
-- The new names also stop a consumer of schema 3 that has no heartbeat: its statements fail before it can pass a blocked key.
ALTER TABLE {failures} RENAME COLUMN sequence TO gap_sequence;
ALTER TABLE {failures} RENAME COLUMN last_applied TO gap_last_applied;
ALTER TABLE {failures}
    ADD COLUMN awaits text COLLATE "C",
    ADD COLUMN route_version text COLLATE "C",
    ADD COLUMN blocks_key boolean NOT NULL DEFAULT false;
CREATE INDEX ON {failures} (key_id) WHERE blocks_key = true;

-- Schema 3 blocked such a key with a copy that was never due. Its `last_applied` was -2^40 less the dead letter's id.
UPDATE {failures} SET blocks_key = true WHERE state = 'dead'
    AND id IN (SELECT -1099511627776 - gap_last_applied FROM {failures} WHERE gap_last_applied <= -1099511627776);
UPDATE {failure_keys} SET due_at = now()
WHERE owner IS NULL AND key_id IN (SELECT key_id FROM {failures} WHERE gap_last_applied <= -1099511627776);
DELETE FROM {failures} WHERE gap_last_applied <= -1099511627776;
DELETE FROM {failure_keys} WHERE owner IS NULL
    AND NOT EXISTS (SELECT 1 FROM {failures} AS f WHERE f.key_id = {failure_keys}.key_id AND f.state <> 'dead');

-- Its other negative values were triggers: -1 for a retry and -2 for a dead letter that awaited traffic, and from -16 down a route
-- without a version, with one that is not a number, and with version 0, 1 and so on.
UPDATE {failures} SET
    awaits = CASE
        WHEN state = 'retrying' AND gap_last_applied = -1 THEN 'traffic'
        WHEN state = 'dead' AND gap_last_applied = -2 THEN 'traffic'
        WHEN state = 'dead' AND gap_last_applied <= -16 THEN 'route' END,
    route_version = CASE
        WHEN gap_last_applied = -17 THEN 'other'
        WHEN gap_last_applied <= -18 THEN CAST(-18 - gap_last_applied AS text) END,
    gap_last_applied = NULL
WHERE gap_last_applied < 0;
-- This fails if row-level security has hidden a row from the statements above.
ALTER TABLE {failures} ADD CHECK (gap_last_applied >= 0);
