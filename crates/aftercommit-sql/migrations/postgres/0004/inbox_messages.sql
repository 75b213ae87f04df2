-- This inserts nothing. It fails if the table lacks the key, which means that it belongs to the application: set a table prefix.
INSERT INTO {messages} (consumer_name, message_id) SELECT '', '' WHERE false ON CONFLICT (consumer_name, message_id) DO NOTHING;
-- An id that returns with another type is not a duplicate. NULL matches any type.
ALTER TABLE {messages} ADD COLUMN event_type text COLLATE "C";
