CREATE TABLE reservations (id bigserial PRIMARY KEY, order_id text NOT NULL, sku text NOT NULL, qty integer NOT NULL);
CREATE TABLE parcels (order_id text NOT NULL);
