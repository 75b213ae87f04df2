-- Records the versions of the existing tables. An unknown column means that a table belongs to the application: set a table prefix.
INSERT INTO {versions} (version, name)
SELECT known.version, known.name
FROM (SELECT 1 AS version, 'inbox' AS name UNION ALL SELECT 2, 'outbox' UNION ALL SELECT 3, 'sequences') AS known
LEFT JOIN {versions} AS recorded ON recorded.version = known.version
WHERE recorded.version IS NULL AND NOT EXISTS (
    SELECT m.consumer_name, m.message_id, m.processed_at, a.starts, e.claim_token, e.outcome, s.last_applied
    FROM {messages} AS m, {attempts} AS a, {events} AS e, {sequences} AS s WHERE false
);
