-- Claims from one window of due events. `outbox_claim.rs` describes the steps.
WITH RECURSIVE front AS MATERIALIZED (
    SELECT row_number() OVER so_far AS rank, count(by_sequence) OVER so_far = 0 AS is_leading, * FROM (
        SELECT ctid AS place, next_attempt_at, position, aggregate_id, destination, CASE
            WHEN aggregate_id IS NULL OR $4 = (destination = ANY ($5::text[])) THEN NULL
            WHEN sequence IS NOT NULL THEN true
            WHEN attempts = 0 AND EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass($17) AND indisvalid) THEN false
            END AS by_sequence
        FROM {events} WHERE {due} AND {filters} AND (next_attempt_at, position) > (greatest($6, {since}), coalesce($7, 0))
        ORDER BY next_attempt_at, position LIMIT $15) AS due
    WINDOW so_far AS (ROWS UNBOUNDED PRECEDING)),
window_end AS (SELECT next_attempt_at, position FROM front WHERE rank = $15),
queues AS (
    SELECT min(rank) AS rank, aggregate_id, destination, by_sequence FROM front WHERE by_sequence IS NOT NULL
    GROUP BY aggregate_id, destination, by_sequence),
other_queues AS (
    (SELECT aggregate_id AS start, aggregate_id, destination, by_sequence FROM queues
    WHERE EXISTS (SELECT FROM window_end) AND (SELECT count(*) FROM queues) < $16 ORDER BY rank DESC LIMIT 1)
    UNION ALL
    SELECT * FROM (SELECT start, CASE WHEN by_sequence THEN coalesce(
            (SELECT aggregate_id FROM {events} WHERE {sequenced} AND aggregate_id > q.aggregate_id {first}),
            (SELECT aggregate_id FROM {events} WHERE {sequenced} {first}))
        ELSE coalesce(
            (SELECT aggregate_id FROM {events} WHERE {unsequenced} AND aggregate_id > q.aggregate_id {first}),
            (SELECT aggregate_id FROM {events} WHERE {unsequenced} {first}))
        END AS aggregate_id, destination, by_sequence FROM other_queues AS q OFFSET 0) AS following
    WHERE aggregate_id <> start),
candidates AS (
    SELECT rank, place, aggregate_id, destination, by_sequence, {before_all} AS key FROM front
    WHERE by_sequence IS NULL AND NOT is_leading
    UNION ALL
    SELECT min(rank), NULL, aggregate_id, destination, by_sequence, {before_all} FROM (
        SELECT * FROM queues UNION ALL (SELECT $15, aggregate_id, destination, by_sequence FROM other_queues LIMIT $16)) AS found
    GROUP BY aggregate_id, destination, by_sequence
    ORDER BY rank),
-- Evaluated only as far as the limit, so it locks no other row. The events before the first queue are read one by one, which may
-- make the rest of the window unnecessary. An event that cannot be locked ends its queue's share.
locked AS (
    SELECT * FROM (SELECT place, NULL::text COLLATE "C" AS aggregate_id, NULL::text COLLATE "C" AS destination, NULL::bool AS by_sequence,
        NULL::bigint AS key, {size} AS size, NULL::tid[] AS following
    FROM (SELECT place FROM front WHERE is_leading) AS q JOIN {events} AS e ON e.ctid = q.place
    WHERE (e.ctid = q.place AND {due}) IS TRUE FOR UPDATE OF e SKIP LOCKED) AS leading_events
    UNION ALL
    SELECT e.*, NULL FROM candidates AS q, LATERAL (SELECT coalesce(q.place, ({next 1})[1]) AS place OFFSET 0) AS next, LATERAL (
        SELECT {locked} FROM {events} WHERE ctid = next.place
        AND (ctid = next.place AND {due} AND {filters} AND next_attempt_at >= {since}) IS TRUE FOR UPDATE SKIP LOCKED) AS e
    UNION ALL
    -- Entering the index costs more than reading on in it, so one lookup serves several turns.
    SELECT e.*, nullif(next.places[2:], '{}') FROM locked AS q,
    LATERAL (SELECT coalesce(q.following, {next 10}) AS places OFFSET 0) AS next, LATERAL (
        SELECT {locked} FROM {events} WHERE ctid = next.places[1]
        AND (ctid = next.places[1] AND {due}) IS TRUE FOR UPDATE SKIP LOCKED) AS e
    WHERE q.by_sequence IS NOT NULL),
limited AS MATERIALIZED (SELECT * FROM locked LIMIT $3),
claimed AS (
    UPDATE {events} SET status = 'processing', claim_token = $1, locked_until = now() + make_interval(secs => $2),
    claims = least(claims, 2147483646) + 1
    WHERE ctid = ANY (ARRAY(SELECT place FROM (
        SELECT place, sum(size) OVER (ROWS UNBOUNDED PRECEDING) - size AS ahead FROM limited) AS summed WHERE ahead < $13))
    RETURNING next_attempt_at, position, event_id, sequence, attempts, claims, destination, routing_key, event_type,
    schema_version, aggregate_id, trace_id, correlation_id, partition_key, headers::text, native::text, payload, occurred_at)
SELECT * FROM claimed
UNION ALL
SELECT *, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL FROM window_end
WHERE (SELECT count(*) < $3 OR count(by_sequence) > 0 FROM limited)
