-- Random changes to any table that has the columns `id`, `sku` and `rank`. A seed determines all of them.

-- The number of messages that a connector publishes for each change, unless it resends it.
CREATE TABLE expected (relation name, messages integer);
CREATE FUNCTION expect() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    -- A tombstone follows a delete, and a key change is a delete and an insert.
    INSERT INTO expected VALUES (TG_TABLE_NAME, CASE WHEN TG_OP = 'DELETE' THEN 2 WHEN OLD.id <> NEW.id THEN 3 ELSE 1 END);
    RETURN NULL;
END $$;

CREATE SEQUENCE unused;

-- A value for every column that exists before or after a migration. Each optional one is sometimes NULL.
CREATE FUNCTION random_row(id integer) RETURNS jsonb LANGUAGE sql AS $$
    SELECT jsonb_build_object('id', id, 'name', word || random(), 'title', word || random(), 'in_stock', random() < 0.5) || (
        SELECT jsonb_object_agg(key, CASE WHEN random() < 0.85 THEN value END) FROM jsonb_each(jsonb_build_object(
            'description', CASE WHEN random() < 0.5 THEN repeat(md5(random()::text), 100) ELSE word END,
            'tags', array_fill(md5(random()::text) || word, ARRAY[CASE WHEN random() < 0.2 THEN 80 ELSE 2 END]),
            'price', (random() - 0.5) * 10 ^ (random() * 9),
            'released', at::date,
            'updated', at::timestamp,
            'checked', at,
            'warranty', make_interval(months => (random() * 30)::integer, days => 3, secs => random() * 1e5),
            'sku', 'sku-' || nextval('unused'),
            'rank', nextval('unused'),
            'stock', (random() * 9)::integer,
            'colour', word)))
    FROM to_timestamp(random() * 6e9 - 2e9) AS at,
        concat((ARRAY['', 'Müsli', '抹茶🍐', 'O''Brien', '{"a", NULL}', E'back\\slash', E'two\nlines'])[1 + floor(random() * 7)]) AS word
$$;

CREATE PROCEDURE insert_row(t regclass, id integer) LANGUAGE plpgsql AS $$ BEGIN
    EXECUTE format('INSERT INTO %s SELECT * FROM jsonb_populate_record(NULL::%1$s, $1)', t) USING random_row(id);
END $$;

-- Rows that one COPY inserts share positions in the log.
CREATE PROCEDURE copy_rows(t regclass, count integer) LANGUAGE plpgsql AS $$
DECLARE
    file text := current_setting('data_directory') || '/rows.tsv';
BEGIN
    EXECUTE format('COPY (
        SELECT new.* FROM generate_series((SELECT greatest(max(id), 0) + 1 FROM %s), (SELECT greatest(max(id), 0) + %s FROM %1$s)) AS key,
            jsonb_populate_record(NULL::%1$s, random_row(key)) AS new) TO %3$L', t, count, file);
    EXECUTE format('COPY %s FROM %L', t, file);
END $$;

CREATE PROCEDURE change(t regclass, steps integer, seed float8) LANGUAGE plpgsql AS $$
DECLARE
    keys integer[];
    a integer;
    b integer;
    free integer;
    kind float8;
    target name;
    sku_a text;
    sku_b text;
    set_id text := format('UPDATE %s SET id = $2 WHERE id = $1', t);
    set_sku text := format('UPDATE %s SET sku = $2 WHERE id = $1', t);
BEGIN
    PERFORM setseed(seed);
    CALL copy_rows(t, 30);
    FOR step IN 1..steps LOOP
        -- Low keys are preferred and reused, so that changes to the same rows follow each other closely.
        EXECUTE format('SELECT array_agg(id ORDER BY id) FROM %s WHERE id > 0', t) INTO keys;
        a := keys[1 + floor(random() ^ 2 * cardinality(keys))];
        b := (array_remove(keys, a))[1 + floor(random() ^ 2 * (cardinality(keys) - 1))];
        free := (SELECT min(id) FROM generate_series(1, cardinality(keys) + 1) AS id WHERE id <> ALL (keys));
        EXECUTE format('SELECT x.sku, y.sku FROM %s AS x, %1$s AS y WHERE x.id = $1 AND y.id = $2', t) INTO sku_a, sku_b USING a, b;
        kind := random();
        IF kind < 0.15 OR b IS NULL THEN
            CALL insert_row(t, free);
        ELSIF kind < 0.3 THEN
            EXECUTE format('DELETE FROM %s WHERE id = $1', t) USING a;
        ELSIF kind < 0.36 THEN
            EXECUTE set_id USING a, free;
        ELSIF kind < 0.4 THEN
            EXECUTE set_id USING a, free;
            CALL insert_row(t, a);
        ELSIF kind < 0.43 THEN
            -- Two rows swap their keys.
            EXECUTE set_id USING a, free;
            EXECUTE set_id USING b, a;
            EXECUTE set_id USING free, b;
        ELSIF kind < 0.55 THEN
            -- A unique value passes to another row, and half the time the two rows swap.
            EXECUTE set_sku USING a, 'sku-' || nextval('unused');
            EXECUTE set_sku USING b, sku_a;
            IF random() < 0.5 THEN EXECUTE set_sku USING a, sku_b; END IF;
        ELSIF kind < 0.58 THEN
            -- A deferrable constraint allows a swap without an intermediate value.
            EXECUTE format('UPDATE %s AS x SET rank = y.rank FROM %1$s AS y WHERE (x.id, y.id) IN (($1, $2), ($2, $1))', t) USING a, b;
        ELSE
            -- One column changes, so the event omits the large values of the others.
            SELECT (array_agg(attname ORDER BY attnum))[1 + floor(random() * count(*))] INTO target
                FROM pg_attribute WHERE attrelid = t AND attnum > 1 AND NOT attisdropped;
            EXECUTE format('UPDATE %s SET %I = (jsonb_populate_record(NULL::%1$s, $2)).%2$I WHERE id = $1', t, target)
                USING a, random_row(a);
        END IF;
        IF random() < 0.2 THEN COMMIT; END IF;
    END LOOP;
END $$;
