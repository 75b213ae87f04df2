-- An id that returns with another type is not a duplicate. NULL matches any type.
ALTER TABLE {messages} ADD COLUMN event_type TEXT;
