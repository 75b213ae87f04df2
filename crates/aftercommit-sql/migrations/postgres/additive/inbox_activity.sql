-- What the instances of a subscription did in one minute. It is only shown to operators.
CREATE TABLE {activity} (
    consumer_name   text COLLATE "C" NOT NULL,
    source          text COLLATE "C" NOT NULL,
    -- Minutes since 1970.
    minute          bigint NOT NULL,
    failure_storage text NOT NULL,
    handled         bigint NOT NULL,
    retried         bigint NOT NULL,
    dead_lettered   bigint NOT NULL,
    PRIMARY KEY (consumer_name, source, minute)
);
