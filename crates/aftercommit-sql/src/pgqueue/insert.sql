-- Needs the publishers' lock. Inserts the messages of `given` unless the routing has changed, and then returns the position before them.
-- $1 is the routing's fingerprint. $2 has the lists of queues, of which each message has one.
WITH base AS MATERIALIZED (
    SELECT greatest(now, (
        SELECT max(greatest(head, (
            SELECT position FROM {schema}.aftercommit_queue_messages
            WHERE queue = name AND position >= greatest(head, now) ORDER BY position DESC LIMIT 1)))
        FROM {schema}.aftercommit_queue_queues WHERE name = ANY ($2::text[]))) AS position
    FROM (SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint AS now) AS clock
    WHERE (SELECT {fingerprint}) = $1::text
), given AS MATERIALIZED (
    {given}
), stored AS (
    INSERT INTO {schema}.aftercommit_queue_messages (queue, position, envelope, key, body)
    SELECT queue, (TABLE base) + number, envelope, key, body FROM given, unnest(($2::text[])[first_queue:last_queue]) AS queue
    WHERE EXISTS (TABLE base)
)
TABLE base
