INSERT INTO {versions} (version, name)
SELECT 4, 'all_tables' FROM (SELECT max(version) AS version FROM {versions}) AS recorded WHERE recorded.version < 4;
