INSERT INTO {versions} (version, name)
SELECT known.version, known.name
FROM (SELECT 1 AS version, 'inbox' AS name UNION ALL SELECT 2, 'outbox' UNION ALL SELECT 3, 'sequences'
    UNION ALL SELECT 4, 'all_tables') AS known
LEFT JOIN {versions} AS recorded ON recorded.version = known.version
WHERE recorded.version IS NULL;
