-- An operator's change of the inbox or the outbox. The row is committed before the change begins.
CREATE TABLE {audit} (
    id         bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    operator   text NOT NULL,
    origin     text NOT NULL,
    action     text NOT NULL,
    target     text NOT NULL,
    message_id text COLLATE "C",
    selected   bigint,
    status     text NOT NULL DEFAULT 'running',
    changed    bigint NOT NULL DEFAULT 0,
    kept       bigint NOT NULL DEFAULT 0,
    note       text NOT NULL DEFAULT '',
    stopped_by text,
    started_at timestamptz NOT NULL,
    updated_at timestamptz NOT NULL
);
CREATE INDEX ON {audit} (message_id, id) WHERE message_id IS NOT NULL;
