-- What an instance observes about itself, as JSON. Schema 3 had that in a table whose rows expired with the heartbeats.
ALTER TABLE {instances} ADD COLUMN conditions TEXT;
-- The query fails for a table of the application.
CREATE TABLE IF NOT EXISTS {conditions} (consumer_name, instance, conditions, seen_at);
SELECT consumer_name, instance, conditions, seen_at FROM {conditions} WHERE false;
DROP TABLE {conditions};
