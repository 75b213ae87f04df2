-- Claims from one window of due events. `outbox_claim.rs` describes the steps, and `heads.rs` the anchors.
-- Only the first scan reads past the published events that await a vacuum.
WITH RECURSIVE first_due AS MATERIALIZED (
    SELECT next_attempt_at, position FROM {events}
    WHERE {due} AND {filters} AND (next_attempt_at, position) > (greatest($6, {since}), coalesce($7, 0))
    ORDER BY next_attempt_at, position LIMIT 1),
-- If events that are in no queue can fill the claim, one index scan locks them, and the window is usually not read. Refused events
-- are too sparse to look for twice.
leading_events AS MATERIALIZED (
    SELECT place, size FROM (SELECT ctid AS place, {size} AS size, {is_queued} {due_events} LIMIT $3 FOR UPDATE SKIP LOCKED) AS e
    WHERE NOT is_queued AND $14 IS NOT TRUE AND (
        SELECT NOT is_queued FROM (SELECT row_number() OVER (ROWS UNBOUNDED PRECEDING) AS rank, is_queued
        FROM (SELECT {is_queued} {due_events} LIMIT $3) AS due) AS ranked WHERE is_queued OR rank = $3 LIMIT 1)),
front AS MATERIALIZED (
    SELECT row_number() OVER (ROWS UNBOUNDED PRECEDING) AS rank, * FROM (
        SELECT ctid AS place, next_attempt_at, position, sequence, aggregate_id, destination, {is_queued} {due_events} LIMIT $15) AS due),
window_end AS (SELECT next_attempt_at, position FROM front WHERE rank = $15),
queues AS (
    SELECT min(rank) AS rank, aggregate_id, destination, min(sequence) AS lowest_sequence,
        min(position) FILTER (WHERE sequence IS NULL) AS lowest_position
    FROM front WHERE is_queued GROUP BY aggregate_id, destination),
few_queues AS (SELECT FROM window_end WHERE (SELECT count(*) FROM queues) BETWEEN 1 AND $16 - 1),
remembered (aggregate_id, destination, by_sequence, anchor, head, verified_at, horizon, number) AS (
    SELECT * FROM unnest($17::text[] COLLATE "C", $18::text[] COLLATE "C", $19::bool[], $20::bigint[], $21::bigint[], $22::timestamptz[],
    $23::bigint[]) WITH ORDINALITY),
other_queues AS (
    (SELECT aggregate_id AS start, aggregate_id, destination FROM queues
    WHERE $24 AND EXISTS (SELECT FROM few_queues) ORDER BY rank DESC LIMIT 1)
    UNION ALL
    SELECT * FROM (SELECT start, coalesce(
        least((SELECT aggregate_id FROM {events} WHERE {sequenced} AND aggregate_id > q.aggregate_id {first}),
            (SELECT aggregate_id FROM {events} WHERE {unsequenced} AND aggregate_id > q.aggregate_id {first})),
        least((SELECT aggregate_id FROM {events} WHERE {sequenced} {first}),
            (SELECT aggregate_id FROM {events} WHERE {unsequenced} {first}))) AS aggregate_id,
        destination FROM other_queues AS q OFFSET 0) AS following
    WHERE aggregate_id <> start),
-- An event that is in no queue has its place. A queue has none, and may have an anchor.
candidates AS (
    SELECT rank, place, aggregate_id, destination, NULL::bool AS by_sequence, NULL AS anchor, NULL AS head, NULL AS verified_at,
        NULL AS horizon
    FROM front WHERE NOT is_queued AND place NOT IN (SELECT place FROM leading_events)
    UNION ALL
    SELECT min(rank), NULL, aggregate_id, destination, bool_or(by_sequence),
        CASE WHEN min(anchor) > CASE WHEN bool_or(by_sequence) THEN min(lowest_sequence) ELSE min(lowest_position) END THEN NULL
            ELSE min(anchor) END,
        min(head), min(verified_at), min(horizon) FROM (
        SELECT CASE WHEN NOT $24 AND number <= $16 AND EXISTS (SELECT FROM few_queues) THEN $15 END AS rank, aggregate_id, destination,
            NULL AS lowest_sequence, NULL AS lowest_position, by_sequence, anchor, head, verified_at, horizon FROM remembered
        UNION ALL SELECT *, NULL, NULL, NULL, NULL, NULL FROM queues
        UNION ALL (SELECT $15, aggregate_id, destination, NULL, NULL, NULL, NULL, NULL, NULL, NULL FROM other_queues LIMIT $16)) AS found
    GROUP BY aggregate_id, destination HAVING min(rank) IS NOT NULL
    ORDER BY rank),
-- Evaluated only as far as the limit, so it locks no other row. An event that cannot be locked ends its queue's share.
-- The horizon is NULL once this statement has made the queue's full lookup. `by_sequence` is NULL for an event that is in no queue.
locked AS (
    SELECT place, NULL::text COLLATE "C" AS aggregate_id, NULL::text COLLATE "C" AS destination, NULL::bigint AS key, size,
        NULL::bool AS by_sequence, NULL::bigint AS last_sequence, NULL::bigint AS last_position, NULL::bigint AS horizon,
        now() AS verified_at, NULL::tid[] AS following, place AS head_place, false AS is_remembered FROM leading_events
    UNION ALL
    SELECT e.*, next.horizon, next.verified_at, NULL, e.place, q.place IS NULL AND (e.key >= {min_key} OR q.head IS NOT NULL)
    FROM candidates AS q,
    LATERAL (SELECT CASE WHEN can_resume THEN place ELSE coalesce(q.place, {head}) END AS place,
        CASE WHEN can_resume THEN q.horizon END AS horizon, CASE WHEN can_resume THEN q.verified_at ELSE now() END AS verified_at FROM (
        -- If nothing is due at the anchor, nothing is claimed, so that needs no full lookup either.
        SELECT place, q.anchor IS NOT NULL AND (
            SELECT claims = 0 AND (sequence IS NOT NULL) = q.by_sequence AND coalesce(sequence, position) > q.head AND {was_due}
                AND now() < q.verified_at + interval '{max_age} s'
            FROM {events} WHERE ctid = place AND ({due}) IS TRUE) IS NOT FALSE AS can_resume
        FROM (SELECT CASE WHEN q.anchor IS NOT NULL THEN {head from anchor} END AS place OFFSET 0) AS at_anchor
        OFFSET 0) AS checked OFFSET 0) AS next, LATERAL (
        SELECT {locked}, CASE WHEN q.place IS NULL THEN sequence IS NOT NULL END, coalesce(sequence, {before_all}),
            CASE WHEN sequence IS NULL THEN position ELSE {before_all} END
        FROM {events} WHERE ctid = next.place
        AND (ctid = next.place AND {due} AND {filters} AND next_attempt_at >= {since}) IS TRUE FOR UPDATE SKIP LOCKED) AS e
    UNION ALL
    -- Entering the index costs more than reading on in it, so one lookup serves several turns.
    SELECT e.*, q.verified_at, nullif(next.places[2:], '{}'), q.head_place, false FROM locked AS q,
    LATERAL (SELECT coalesce(q.following, {following}) AS places OFFSET 0) AS next, LATERAL (
        SELECT {locked}, sequence IS NOT NULL, coalesce(sequence, q.last_sequence),
            CASE WHEN sequence IS NULL THEN position ELSE q.last_position END, CASE WHEN q.horizon IS NOT NULL AND {was_due} THEN q.horizon END
        FROM {events} WHERE ctid = next.places[1]
        AND (ctid = next.places[1] AND {due} AND (q.horizon IS NULL OR {was_due} OR q.head_place = {head})) IS TRUE
        FOR UPDATE SKIP LOCKED) AS e
    WHERE q.by_sequence IS NOT NULL),
limited AS MATERIALIZED (SELECT * FROM locked LIMIT $3),
within_bytes AS (
    SELECT place FROM (SELECT place, sum(size) OVER (ROWS UNBOUNDED PRECEDING) - size AS ahead FROM limited) AS summed WHERE ahead < $13),
claimed AS ({take})
SELECT * FROM claimed
UNION ALL
SELECT verified_at, key, NULL, coalesce(horizon, (SELECT pg_snapshot_xmin(pg_current_snapshot())::text::bigint)), by_sequence::int, NULL,
    aggregate_id, NULL, destination, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL FROM limited WHERE is_remembered
UNION ALL
SELECT *, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL FROM window_end
WHERE (SELECT count(*) < $3 OR count(by_sequence) > 0 FROM limited)
