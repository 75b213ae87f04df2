-- Claims from one window of due events. `outbox_claim.rs` describes the steps.
WITH RECURSIVE front AS MATERIALIZED (
    SELECT row_number() OVER () AS rank, position, aggregate_id, destination, CASE
        WHEN aggregate_id IS NULL OR ?4 = (destination IN (SELECT value FROM json_each(?5))) THEN NULL
        WHEN sequence IS NOT NULL THEN true
        WHEN attempts = 0 AND EXISTS (SELECT 1 FROM sqlite_schema WHERE name = '{prefix}outbox_unsequenced') THEN false
        END AS by_sequence
    FROM ({window} LIMIT ?14)),
queues AS MATERIALIZED (
    SELECT min(rank) AS rank, aggregate_id, destination, by_sequence FROM front WHERE by_sequence IS NOT NULL
    GROUP BY aggregate_id, destination, by_sequence),
other_queues (start, aggregate_id, destination, by_sequence, step) AS (
    SELECT * FROM (SELECT aggregate_id, aggregate_id, destination, by_sequence, 0 FROM queues
    WHERE (SELECT count(*) FROM front) = ?14 AND (SELECT count(*) FROM queues) < ?15 ORDER BY rank DESC LIMIT 1)
    UNION ALL
    SELECT start, CASE WHEN by_sequence THEN coalesce(
            (SELECT aggregate_id FROM {sequenced} AND aggregate_id > q.aggregate_id {first}),
            (SELECT aggregate_id FROM {sequenced} {first}))
        ELSE coalesce(
            (SELECT aggregate_id FROM {unsequenced} AND aggregate_id > q.aggregate_id {first}),
            (SELECT aggregate_id FROM {unsequenced} {first}))
        END, destination, by_sequence, step + 1 FROM other_queues AS q WHERE step = 0 OR aggregate_id <> start
    LIMIT ?15),
candidates AS MATERIALIZED (
    SELECT rank, position AS place, aggregate_id, destination, by_sequence, {before_all} AS key FROM front WHERE by_sequence IS NULL
    UNION ALL
    SELECT min(rank), NULL, aggregate_id, destination, by_sequence, {before_all} FROM (
        SELECT * FROM queues UNION ALL SELECT ?14, aggregate_id, destination, by_sequence FROM other_queues)
    GROUP BY aggregate_id, destination, by_sequence
    ORDER BY rank),
taken AS (
    SELECT * FROM (SELECT position AS place, aggregate_id, destination, by_sequence, coalesce(sequence, position) AS key,
    coalesce(length(payload), 0) AS size
    FROM (SELECT coalesce(place, {next}) AS place, by_sequence FROM candidates AS q LIMIT -1) AS q
    CROSS JOIN {events} ON position = q.place WHERE {due} AND {filters} AND next_attempt_at > {since} LIMIT ?3)
    UNION ALL
    SELECT e.position, e.aggregate_id, e.destination, q.by_sequence, coalesce(e.sequence, e.position), coalesce(length(e.payload), 0)
    FROM taken AS q CROSS JOIN {events} AS e ON e.position = {next} WHERE q.by_sequence IS NOT NULL AND {due}
    LIMIT ?3)
UPDATE {events} SET status = 'processing', claim_token = ?1, claims = claims + 1,
locked_until = strftime('%Y-%m-%dT%H:%M:%fZ', 'now', '+' || ?2 || ' seconds')
WHERE position IN (SELECT place FROM (
    SELECT place, sum(size) OVER (ROWS UNBOUNDED PRECEDING) - size AS ahead FROM taken) WHERE ahead < ?10)
RETURNING next_attempt_at, position, event_id, sequence, attempts, claims, destination, routing_key, event_type,
schema_version, aggregate_id, trace_id, correlation_id, partition_key, headers, native, payload, occurred_at
