-- An archived record keeps its type.
ALTER TABLE {archive} ADD COLUMN event_type text COLLATE "C";
