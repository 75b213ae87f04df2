-- What an instance observes about itself, as JSON. Schema 3 had that in a table whose rows expired with the heartbeats.
ALTER TABLE {instances} ADD COLUMN conditions text;
IF to_regclass('{conditions}') IS NOT NULL THEN
    -- This fails for a table of the application.
    PERFORM consumer_name, instance, conditions, seen_at FROM {conditions} WHERE false;
    DROP TABLE {conditions};
END IF;
