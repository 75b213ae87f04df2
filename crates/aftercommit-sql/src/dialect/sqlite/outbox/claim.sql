-- Claims from one window of due events. `outbox_claim.rs` describes the steps.
WITH RECURSIVE front AS MATERIALIZED (
    SELECT row_number() OVER () AS rank, position, aggregate_id, destination,
        aggregate_id IS NOT NULL AND ?4 <> (destination IN (SELECT value FROM json_each(?5))) AS is_queued
    FROM ({window} LIMIT ?14)),
queues AS MATERIALIZED (
    SELECT min(rank) AS rank, aggregate_id, destination FROM front WHERE is_queued GROUP BY aggregate_id, destination),
other_queues (start, aggregate_id, destination, step) AS (
    SELECT * FROM (SELECT aggregate_id, aggregate_id, destination, 0 FROM queues
    WHERE (SELECT count(*) FROM front) = ?14 AND (SELECT count(*) FROM queues) < ?15 ORDER BY rank DESC LIMIT 1)
    UNION ALL
    SELECT start, coalesce(
        (SELECT min(id) FROM (SELECT (SELECT aggregate_id FROM {sequenced} AND aggregate_id > q.aggregate_id {first}) AS id
            UNION ALL SELECT (SELECT aggregate_id FROM {unsequenced} AND aggregate_id > q.aggregate_id {first}))),
        (SELECT min(id) FROM (SELECT (SELECT aggregate_id FROM {sequenced} {first}) AS id
            UNION ALL SELECT (SELECT aggregate_id FROM {unsequenced} {first})))),
        destination, step + 1 FROM other_queues AS q WHERE step = 0 OR aggregate_id <> start
    LIMIT ?15),
-- An event that is in no queue has its place, and a queue has none.
candidates AS MATERIALIZED (
    SELECT *, {before_all} AS last_sequence, {before_all} AS last_position FROM (
        SELECT rank, position AS place, aggregate_id, destination FROM front WHERE NOT is_queued
        UNION ALL
        SELECT min(rank), NULL, aggregate_id, destination FROM (
            SELECT * FROM queues UNION ALL SELECT ?14, aggregate_id, destination FROM other_queues)
        GROUP BY aggregate_id, destination)
    ORDER BY rank),
taken AS (
    SELECT * FROM (SELECT position AS place, aggregate_id, destination, is_queued, {advance}, {size} AS size
    FROM (SELECT coalesce(place, {next}) AS place, place IS NULL AS is_queued, last_sequence, last_position
        FROM candidates AS q LIMIT -1) AS q
    CROSS JOIN {events} ON position = q.place WHERE {due} AND {filters} AND next_attempt_at > {since} LIMIT ?3)
    UNION ALL
    SELECT e.position, e.aggregate_id, e.destination, true, {advance}, {size of e}
    FROM taken AS q CROSS JOIN {events} AS e ON e.position = {next} WHERE q.is_queued AND {due}
    LIMIT ?3)
UPDATE {events} SET status = 'processing', claim_token = ?1, claims = claims + 1,
locked_until = strftime('%Y-%m-%dT%H:%M:%fZ', 'now', '+' || ?2 || ' seconds')
WHERE position IN (SELECT place FROM (
    SELECT place, sum(size) OVER (ROWS UNBOUNDED PRECEDING) - size AS ahead FROM taken) WHERE ahead < ?10)
RETURNING next_attempt_at, position, event_id, sequence, attempts, claims, aggregate_id, occurred_at, {columns}
