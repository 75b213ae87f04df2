use test_servers::services::ALL;

const COMMANDS: &str = "\
cargo xtask COMMAND

  setup [--ci] [--full]
      installs what is missing and prints the server versions; --ci: the tools of `ci` too; --full: MariaDB too
      example: cargo xtask setup
  services up|down|status [NAME...]
      starts, stops or shows the shared test servers; all of them without NAME (mariadb if it is installed)
      example: cargo xtask services up postgres
  test [--full] [--list] [FILTER...]
      setup, services up, then the quick tier; --full: both tiers; --list: print their ids; FILTER: part of an id
      example: cargo xtask test --full kafka
  test --shard NAME [--list] [FILTER...]
      the same for one part of the full tier, of at most 30 minutes; the quick tier and all shards are the full tier
      example: cargo xtask test --shard clusters
  test --all-pairs [--list] [FILTER...]
      like --full, with the whole inbox and relay suites on every pair of broker and database
      example: cargo xtask test --all-pairs on_kafka::mysql
  test --clippy [ARGS...]
      any of the above, compiled through clippy, which reuses the build of `ci`
      example: cargo xtask test --clippy kafka
  shards
      prints the names of the shards
      example: cargo xtask shards
  test -p PACKAGE [ARGS...]
      setup, services up, then cargo test with these arguments, regardless of tiers
      example: cargo xtask test -p aftercommit-sql -- claim --nocapture
  ci [--full]
      setup, then formatting, lints, docs and dependency checks, then the tests
      example: cargo xtask ci
  book
      builds the manual in target/book, and checks its links
      example: cargo xtask book
  matrix
      writes docs/internals/matrix.md: which tests of the guarantees run on each broker and database
      example: cargo xtask matrix
  simulate [--seed N,... [--trace] | --seeds N [--from N] | --quick]
      hours of traffic and faults for each seed, in virtual time and without servers
      example: cargo xtask simulate --seeds 500
  bench [ARGS...]
      services up, then the benchmarks; --help lists the arguments
      example: cargo xtask bench inbox --broker kafka
  bench mirror [--events N] [--partitions N] [--rounds N] [--program FILE] [--write FILE]
      compares a mirror with Debezium's JDBC sink; the first run downloads Kafka Connect
      example: cargo xtask bench mirror --rounds 7
  bench packages [--messages N] [--rounds N] [--cells NAME,...] [--program FILE]
      compares the Python and Node packages with hand-written handlers, singly and in batches
      example: cargo xtask bench packages
  bench router [--events N] [--rounds N] [--program FILE] [--write FILE]
      compares a relay with Debezium's outbox event router; the first run downloads Kafka Connect
      example: cargo xtask bench router --rounds 7
  bench verify [--rows N] [--rounds N] [--program FILE]
      compares `aftercommit mirror verify` with exporting both tables with psql
      example: cargo xtask bench verify
  soak [--product rabbitmq|kafka|pulsar|rocketmq] [--minutes N] [--messages N] [--seed S]
      minutes of random kills and outages of private servers, for each broker in turn
      example: cargo xtask soak --product kafka --minutes 5
  soak --operations [--stored-failures] [--database postgres|mysql|mariadb] [--product rabbitmq|kafka|pulsar|rocketmq] [--seed S] [--seeds N]
      deploys, scaling, kills of instances and of the database, and one slow key, with default settings and a backlog
      example: cargo xtask soak --operations --product kafka
  soak --services [--product rabbitmq|kafka] [--minutes N] [--orders N] [--seed S]
      the same for two services that send each other events: 20,000 orders through outboxes, relays and inboxes
      example: cargo xtask soak --services --product kafka --orders 5000
  soak --outage [--downtime SECONDS] [--database-only] [--product sqlqueue|rabbitmq|rabbitmq_classic|kafka|pulsar|rocketmq]
      services up, then two minutes without the database under load, and two without the broker, for all brokers at once
      example: cargo xtask soak --outage";

const ENVIRONMENT: &str = "\
Environment:
  AFTERCOMMIT_SERVERS       conda-forge: RabbitMQ 4, PostgreSQL 18 and MySQL 8.4 (the default with micromamba on PATH)
                            debian: the system packages, RabbitMQ 3.10, PostgreSQL 15 and MariaDB 10.11 on Debian 12
  AFTERCOMMIT_ROCKETMQ_VERSION  5.3.3 by default; 5.5.1 is tested too
  AFTERCOMMIT_PORT_BASE     ports are counted from here (25400): mysql +6, mariadb +7, postgres +32, rabbitmq +72 (AMQP),
                            +73 (management), +74 (distribution), +75 (epmd), kafka +92, +93 (controller),
                            pulsar +94, +95 (REST), +96 (bookie), rocketmq +81 (gRPC), +76 (name server),
                            +77, +79, +80 (broker), +82 (operator)
  AFTERCOMMIT_SERVICES_DIR  folder of the servers' data, logs and pid files (/var/tmp/aftercommit-services-UID)
  AFTERCOMMIT_PROGRAMS_DIR  folder of the programs that setup downloads (/var/tmp/aftercommit-programs-UID)
  AFTERCOMMIT_POSTGRES_URL, AFTERCOMMIT_RABBITMQ_URL (with AFTERCOMMIT_RABBITMQ_MANAGEMENT_URL), AFTERCOMMIT_KAFKA_URL,
  AFTERCOMMIT_MYSQL_URL, AFTERCOMMIT_MARIADB_URL, AFTERCOMMIT_PULSAR_URL, AFTERCOMMIT_ROCKETMQ_URL
                            set: tests use that server, and none is started for it
  AFTERCOMMIT_PYTHON        a Python of the version in .python-version, with pip (python3)";

pub(crate) fn print() -> bool {
    let names: Vec<_> = ALL.iter().map(|s| s.name()).collect();
    println!("{COMMANDS}\n\nServices: {}\n\n{ENVIRONMENT}", names.join(", "));
    true
}
