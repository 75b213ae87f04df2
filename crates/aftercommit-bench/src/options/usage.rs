pub(super) const BOTH: &str = "\
aftercommit-bench inbox [OPTIONS]      the inbox on PostgreSQL, aftercommit ÷ hand-written loops
aftercommit-bench relay [OPTIONS]      the relay on PostgreSQL, aftercommit ÷ loops that only publish
aftercommit-bench lease [OPTIONS]      200 handlers of 100 ms on a pool of 10 ÷ the ideal 2000/s
aftercommit-bench retention [OPTIONS]  a large inbox ÷ an empty one, also while it is pruned

--help after any of them shows its options.";

pub(super) const INBOX: &str = "\
aftercommit-bench inbox [OPTIONS]      the inbox on PostgreSQL, aftercommit ÷ hand-written loops

  --broker A,B        rabbitmq, kafka, pulsar, one after the other (all)
  --cells A,B         which cells to measure (the first six)
                        one         one message per transaction, 16 connections ÷ plain
                        batch       max_batch(50), 4 connections ÷ plain at 16
                        set         batch handler ÷ plain-batch
                        contended   max_batch(50) ÷ max_batch(1), each message updating one of 100 rows
                        recovery    the 10 s after a kill -9 ÷ before
                        latency     p99 at 100 messages a second ÷ plain
                        ceiling     the batch cell with a hand-written loop in place of aftercommit
                        duplicates  duplicates ÷ new messages
                        growth      2, 4 and 8 connections ÷ half as many
                        memory      resident memory at the end of a backlog ÷ at its start
  --rounds N          rounds, aftercommit and baseline taking turns (5)
  --messages N        messages per unbatched run; other runs are sized in proportion (6000)
  --memory-messages N messages that wait in the memory cell (200000)
  --keys N            keys of the messages on Kafka (1000), 0: none has a key
  --prefetch N        unsettled messages at most (3 × lanes × max_batch, at least 400); not in the recovery cell
  --json              the report as JSON
  --write FILE        puts the report between the markers of a Markdown file, too
  --no-bar            exit code 0 even when a cell misses its threshold

Servers: AFTERCOMMIT_POSTGRES_URL, AFTERCOMMIT_RABBITMQ_URL, AFTERCOMMIT_KAFKA_URL, AFTERCOMMIT_PULSAR_URL; `cargo xtask bench inbox`
starts and sets them.";

pub(super) const RELAY: &str = "\
aftercommit-bench relay [OPTIONS]      the relay on PostgreSQL, aftercommit ÷ loops that only publish

  --broker A,B        rabbitmq, kafka, pulsar, one after the other (all)
  --cells A,B         bare, alone, halves, two, published, held, stuck (all)
                        bare       one relay ÷ confirmed publishes without a database
                        alone      one relay ÷ the same without a broker, which is the most that the database allows
                        halves     one relay ÷ those two, one after the other
                        two        two relays ÷ one
                        published  beside --rows published events ÷ an outbox that has none
                        held       with a foreign transaction open all the time ÷ without one
                        stuck      beside 100000 events of 20000 aggregates that wait for the first of each ÷ beside none
  --rounds N          rounds, aftercommit and baseline taking turns (5)
  --events N          events that are pending when a run begins (100000)
  --rows N            published events in the same table, in the cell of that name (10000000: some 4 GB, and minutes to fill)
  --lanes N           claims of a relay side by side (2)
  --batch N           events of a claim (200)
  --in-flight N       publishes that wait for their answers at once, the relay's and the baseline's (200)
  --json              the report as JSON
  --write FILE        puts the report between the markers of a Markdown file, too
  --no-bar            exit code 0 even when a cell misses its threshold

Servers: AFTERCOMMIT_POSTGRES_URL, AFTERCOMMIT_RABBITMQ_URL, AFTERCOMMIT_KAFKA_URL, AFTERCOMMIT_PULSAR_URL; `cargo xtask bench relay`
starts and sets them.";

pub(super) const LEASE_AND_RETENTION: &str = "\
aftercommit-bench lease [OPTIONS]      200 handlers of 100 ms on a pool of 10 ÷ the ideal 2000/s
aftercommit-bench retention [OPTIONS]  a large inbox ÷ an empty one, also while it is pruned

  --broker A,B        rabbitmq, kafka, pulsar, one after the other (all)
  --rounds N          rounds (5)
  --messages N        a third of the messages per run (6000)
  --rows N            retention: records in the large inbox; a tenth as many expired ones are added (10000000: 2 GB)
  --json              the report as JSON
  --write FILE        puts the report between the markers of a Markdown file, too
  --no-bar            exit code 0 even when a cell misses its threshold";
