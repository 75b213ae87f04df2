CREATE TABLE aftercommit_queue_exchanges (
    name text COLLATE "C" PRIMARY KEY
);
