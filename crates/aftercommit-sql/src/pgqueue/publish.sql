WITH destination AS (
    SELECT * FROM unnest({exchanges}, {routing_keys}, {matching_patterns}) WITH ORDINALITY AS d (exchange, routing_key, patterns, number)
), broker AS MATERIALIZED (
    SELECT closed_at IS NULL AS is_open, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint AS now, ARRAY(
        SELECT key FROM aftercommit_queue_routes
        WHERE exchange = ANY ({exchanges}) AND key <> '#' AND (key LIKE '%*%' OR key LIKE '%#%') AND key <> ALL ({known_patterns})
    ) AS new_patterns
    FROM aftercommit_queue_broker
), route AS (
    SELECT d.number, q.name, greatest(q.head, broker.now, (
        SELECT position FROM aftercommit_queue_messages
        WHERE queue = q.name AND position >= greatest(q.head, broker.now) ORDER BY position DESC LIMIT 1
    )) AS last
    FROM broker, destination AS d, aftercommit_queue_queues AS q
    WHERE broker.is_open AND cardinality(broker.new_patterns) = 0
    AND q.name = ANY (CASE d.exchange WHEN '' THEN ARRAY[d.routing_key] ELSE ARRAY(
        SELECT queue FROM aftercommit_queue_routes WHERE exchange = d.exchange AND key = ANY (ARRAY[d.routing_key, '#'] || d.patterns::text[])
    ) END)
), base AS (
    SELECT max(last) AS position FROM route
), stored AS (
    INSERT INTO aftercommit_queue_messages (queue, position, envelope, key, body)
    SELECT route.name, (SELECT position FROM base) + m.number, convert_from(decode(m.envelope, 'hex'), 'UTF8'),
        decode(substr(m.key, 2), 'hex'), decode(substr(m.body, 2), 'hex')
    FROM unnest({destinations}, {envelopes}, {keys}, {bodies}) WITH ORDINALITY AS m (destination, envelope, key, body, number)
    JOIN route ON route.number = m.destination
)
SELECT d.number, route.name, (SELECT position FROM base), broker.is_open,
    d.exchange = '' OR (SELECT true FROM aftercommit_queue_exchanges WHERE name = d.exchange) IS NOT NULL, broker.new_patterns
FROM broker, destination AS d LEFT JOIN route USING (number)
