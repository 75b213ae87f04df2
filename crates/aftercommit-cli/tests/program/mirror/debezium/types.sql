-- One table with every kind of column, and values at the limits of each.
CREATE EXTENSION citext; CREATE EXTENSION hstore; CREATE EXTENSION ltree; CREATE EXTENSION cube;
CREATE TYPE mood AS ENUM ('sad', 'it''s, ok');
CREATE TYPE pair AS (a integer, b text);
CREATE DOMAIN year AS integer;
CREATE DOMAIN code AS text;
CREATE DOMAIN price AS numeric(7, 2);
CREATE DOMAIN moment AS timestamptz;
CREATE DOMAIN flag AS boolean;
CREATE DOMAIN document AS jsonb;
CREATE DOMAIN image AS bytea;
CREATE DOMAIN day AS date;
CREATE DOMAIN ratio AS float8;
CREATE DOMAIN token AS uuid;

CREATE TEMPORARY TABLE samples (name text, type text, first text, second text);
INSERT INTO samples VALUES
    ('boolean', 'boolean', 't', 'f'),
    ('smallint', 'smallint', '-32768', '32767'),
    ('bigint', 'bigint', '-9223372036854775808', '9223372036854775807'),
    ('oid', 'oid', '0', '4294967295'),
    ('real', 'real', '0.1', 'NaN'),
    ('double', 'float8', '1e23', '-Infinity'),
    ('numeric', 'numeric', '12345678901234567890.1234567890123456789', 'NaN'),
    ('infinite', 'numeric', 'Infinity', '-0.000000000000000000000000000001'),
    ('scaled', 'numeric(12,2)', '-9999999999.99', 'NaN'),
    ('hundreds', 'numeric(5,-2)', '1234500', '-100'),
    ('money', 'money', '92233720368547758.07', '-0.01'),
    ('text', 'text', E'é😀 \\ ''"\n', ''),
    ('padded', 'char(5)', 'ab', ' '),
    ('name', 'name', 'a', ''),
    ('letter', '"char"', 'a', 'b'),
    ('citext', 'citext', 'Ab', ''),
    ('bytea', 'bytea', '\x00ff', '\x'),
    ('bit', 'bit(1)', '1', '0'),
    ('bits', 'bit(10)', '0100000101', '0000000000'),
    ('varbit', 'varbit', '0010', '1'),
    ('date', 'date', '10183-09-21', 'infinity'),
    ('old_date', 'date', '0001-01-01', '1500-03-01'),
    ('ancient_date', 'date', '0044-03-15 BC', '1582-10-10'),
    ('recent', 'timestamp', '1582-10-15 00:00:00.000001', '2026-10-25 02:30'),
    ('amount', 'numeric', '0.10', '-12345678901234567890.123456789'),
    ('time', 'time', '23:59:59.999999', '24:00'),
    ('seconds', 'time(0)', '00:00', '24:00'),
    ('timetz', 'timetz', '10:00:00.5+02', '00:00+00'),
    ('timestamp', 'timestamp', '0044-03-15 12:00:00.000001 BC', '-infinity'),
    ('millis', 'timestamp(3)', '1500-01-01 00:00:00.001', '10183-09-21 00:00'),
    ('timestamptz', 'timestamptz', '2026-03-29 00:30:00.123456+02', 'infinity'),
    ('ancient', 'timestamptz', '1500-01-01 00:00+00', '0044-03-15 12:00+00 BC'),
    ('interval', 'interval', '1 year -2 months 3 days -04:05:06.000007', '100000 hours 0.3 seconds'),
    ('uuid', 'uuid', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', NULL),
    ('json', 'json', '{"b": 1.10,  "a": [1e400], "b": 2}', 'null'),
    ('jsonb', 'jsonb', '{"b": 0.12345678901234567891, "a": "é"}', '"a"'),
    ('xml', 'xml', '<a b="c"/>', 'text'),
    ('inet', 'inet', '10.0.0.1', '::1/64'),
    ('cidr', 'cidr', '10.0.0.0/8', NULL),
    ('macaddr', 'macaddr', '08:00:2b:01:02:03', NULL),
    ('int4range', 'int4range', '[1,5)', 'empty'),
    ('tstzrange', 'tstzrange', '[2026-01-01 00:00+02,)', NULL),
    ('multirange', 'int4multirange', '{[1,5),[7,9)}', '{}'),
    ('point', 'point', '(0.1,-2e300)', NULL),
    ('box', 'box', '(3,4),(1,2)', NULL),
    ('circle', 'circle', '<(1,2),3>', NULL),
    ('line', 'line', '{1,2,3}', NULL),
    ('lseg', 'lseg', '[(1,2),(3,4)]', NULL),
    ('path', 'path', '[(1,2),(3,4)]', '((1,2),(3,4),(5,0))'),
    ('polygon', 'polygon', '((1,2),(3,4),(5,0))', NULL),
    ('tsvector', 'tsvector', 'a:1A b:2', ''),
    ('tsquery', 'tsquery', 'a & !b', NULL),
    ('hstore', 'hstore', '"a\""=>"1", b=>NULL', ''),
    ('ltree', 'ltree', 'a.b', ''),
    ('cube', 'cube', '(1,2),(3,4)', NULL),
    ('lsn', 'pg_lsn', '16/B374D848', NULL),
    ('enum', 'mood', 'it''s, ok', 'sad'),
    ('composite', 'pair', '(1,"a b")', '(,)'),
    ('year', 'year', '2001', '-1'),
    ('code', 'code', 'é', ''),
    ('price', 'price', '12.50', '0'),
    ('moment', 'moment', '2026-03-29 00:30:00.123456+02', 'infinity'),
    ('document', 'document', '{"a": 1.50}', 'null'),
    ('image', 'image', '\x00ff', '\x'),
    ('day', 'day', '2026-03-29', 'infinity'),
    ('ratio', 'ratio', '0.30000000000000004', 'NaN'),
    ('token', 'token', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', NULL),
    ('flag', 'flag', 't', 'f');

CREATE TABLE kinds (id integer PRIMARY KEY, n integer);
INSERT INTO kinds VALUES (1, 0), (2, 0), (3, 0);

-- Each type also as an array, and as an array with a NULL element.
DO $$ DECLARE it samples; BEGIN
    FOR it IN TABLE samples LOOP
        EXECUTE format('ALTER TABLE kinds ADD a_%s %s, ADD many_%1$s %2$s[], ADD null_%1$s %2$s[]', it.name, it.type);
        EXECUTE format('UPDATE kinds SET a_%s = %L, many_%1$s = ARRAY[%2$L, %L]::%s[] WHERE id = 1',
            it.name, it.first, coalesce(it.second, it.first), it.type);
        EXECUTE format('UPDATE kinds SET a_%s = %L, many_%1$s = ''{}'', null_%1$s = ''{NULL}'' WHERE id = 2', it.name, it.second);
    END LOOP;
END $$;
