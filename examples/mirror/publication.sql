CREATE PUBLICATION debezium_shop FOR TABLE products WITH (publish_via_partition_root = true);
CREATE TABLE IF NOT EXISTS public.debezium_signal (id varchar(64) PRIMARY KEY, type varchar(32) NOT NULL, data varchar(2048));
INSERT INTO public.debezium_signal VALUES ('heartbeat', 'heartbeat', NULL) ON CONFLICT DO NOTHING;
ALTER PUBLICATION debezium_shop ADD TABLE public.debezium_signal;
-- The connector's role needs REPLICATION, SELECT on these tables, and INSERT and UPDATE on debezium_signal.
