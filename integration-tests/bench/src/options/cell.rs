/// A benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Subject {
    /// The consumer.
    Inbox,
    /// The outbox relay.
    Relay,
    /// Lease mode and HTTP delivery.
    Lease,
    /// A large inbox, and pruning it.
    Retention,
    /// The peak memory of a consumer.
    Memory,
    /// `aftercommit consume`.
    Cli,
    /// Retries and dead letters in the database.
    Failures,
    /// PostgreSQL as the broker.
    Pgqueue,
}

/// One comparison within a benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Cell {
    /// One message per transaction, 16 connections ÷ plain
    One,
    /// The same on MySQL
    OneMysql,
    /// The one cell with keys and every default setting, on RabbitMQ and Kafka
    OneDefaults,
    /// The one cell with the database 2 ms away
    Remote,
    /// `Service` with its defaults ÷ a bare `Consumer`, 16 lanes each
    Service,
    /// `max_batch(50)`, 4 connections ÷ plain at 16
    Batch,
    /// `max_batch(50)` ÷ hand-written batches of 50
    BatchLoop,
    /// Four unordered instances ÷ one, with the database 10 ms away
    InstancesFar,
    /// Other partitions beside one slow key ÷ without it, on Kafka
    SlowKey,
    /// A FIFO topic ÷ a NORMAL topic, on RocketMQ
    Fifo,
    /// Batch handler ÷ plain-batch
    Set,
    /// `max_batch(50)` ÷ `max_batch(1)`, each message updating one of 100 rows
    Contended,
    /// The 10 s after a kill -9 ÷ before
    Recovery,
    /// p99 at 100 messages a second ÷ plain
    Latency,
    /// One relay ÷ confirmed publishes without a database, except on Kafka (see `cargo xtask bench router`)
    Bare,
    /// Median latency of three handlers in a chain on an idle `Service` ÷ handlers that publish directly after their commit
    Chain,
    /// 16 connections that append, commit and wake the relays ÷ without waking, with the first broker only
    Append,
    /// One relay ÷ one without a broker, which is the database's limit
    Alone,
    /// One relay ÷ the baselines of bare and alone in sequence
    Halves,
    /// Two relays ÷ one
    Two,
    /// With --rows published events in the table ÷ without
    Published,
    /// With 1000000 events scheduled for tomorrow ÷ without
    Scheduled,
    /// Plain and sequenced events after 1000000 beside an open snapshot ÷ without one
    Held,
    /// With 100000 events of 20000 blocked aggregates ÷ without
    Stuck,
    /// A backlog that the table's statistics do not show ÷ one that they do
    Stale,
    /// Sequenced events of 100 interleaved aggregates, 150000 waiting ÷ 10000
    Backlog,
    /// The same on MySQL
    BacklogMysql,
    /// The backlog cell with one aggregate (opt-in)
    BacklogOne,
    /// The same with 5000 aggregates (opt-in)
    BacklogMany,
    /// The same with 100 aggregates written one after another (opt-in)
    BacklogSerial,
    /// `aftercommit consume` ÷ the same consumer in Rust
    Config,
    /// `aftercommit consume` in order with `max_batch` ÷ plain at 16, with the database 2 ms away
    Ordered,
    /// The same on MySQL
    OrderedMysql,
    /// A mirror on MySQL ÷ plain at 16, with the database 2 ms away, on RabbitMQ and Kafka
    MirrorMysql,
    /// Slow handlers in lease mode, whose completions insert a row ÷ the ideal rate
    Handlers,
    /// The same with completions that run no user code
    HandlersNoWrite,
    /// Verified HTTP delivery, 16 calls at once ÷ plain-post: rate and own CPU time
    Post,
    /// The same in batches of 100 ÷ plain-post's batches: rate
    PostBatch,
    /// With --rows inbox records ÷ without, also during pruning
    Large,
    /// Peak memory with messages of 10 MB (4 MB on Pulsar and RocketMQ), and with ten times the backlog
    Bodies,
    /// The same with 100 partitions of 1 kB messages, on Kafka and Pulsar
    Partitions,
    /// Failures in the database ÷ at the broker, when nothing fails
    Healthy,
    /// The same with 100000 messages waiting in the table
    Waiting,
    /// Replaying and handling dead letters ÷ consuming
    Replay,
    /// Stored messages without keys, after 1000000 beside an open snapshot ÷ without one
    HeldRetries,
    /// The same with 1000 keys
    HeldKeys,
    /// Queries among 1000000 dead letters ÷ 1000 (substrings: ÷ 100000), with the first broker only
    Search,
    /// The web console with 10000000 inbox records and 1000000 dead letters, with the first broker only (opt-in)
    Console,
    /// Memory and duration of `aftercommit publish` to a queue file, 1000000 lines ÷ 100000 (opt-in)
    Publish,
    /// One message per transaction, 16 connections in all ÷ pgmq
    PgqueueOne,
    /// The same in the order of 1000 keys ÷ pgmq's grouped read
    PgqueueOrdered,
    /// Batch handler ÷ pgmq's best setting
    PgqueueSet,
    /// Median latency at 40 messages a second ÷ pgmq
    PgqueueLatency,
    /// Batch handler with 1000000 waiting messages ÷ 10000
    PgqueueBacklog,
    /// Batch handler after 200000 messages beside an open snapshot ÷ without one
    PgqueueHeld,
}

impl Cell {
    /// The name on the command line.
    pub(crate) fn name(self) -> String {
        clap::ValueEnum::to_possible_value(&self).map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

impl Subject {
    /// All benchmarks.
    pub(crate) const ALL: [Self; 8] = [
        Self::Inbox,
        Self::Relay,
        Self::Lease,
        Self::Retention,
        Self::Memory,
        Self::Cli,
        Self::Failures,
        Self::Pgqueue,
    ];

    /// The name on the command line.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Inbox => "inbox",
            Self::Relay => "relay",
            Self::Lease => "lease",
            Self::Retention => "retention",
            Self::Memory => "memory",
            Self::Cli => "cli",
            Self::Failures => "failures",
            Self::Pgqueue => "pgqueue",
        }
    }

    pub(super) const fn cells(self) -> &'static [Cell] {
        match self {
            Self::Inbox => &[
                Cell::One,
                Cell::OneMysql,
                Cell::OneDefaults,
                Cell::Remote,
                Cell::Service,
                Cell::Batch,
                Cell::BatchLoop,
                Cell::InstancesFar,
                Cell::SlowKey,
                Cell::Fifo,
                Cell::Set,
                Cell::Contended,
                Cell::Recovery,
                Cell::Latency,
            ],
            Self::Relay => &[
                Cell::Bare,
                Cell::Chain,
                Cell::Append,
                Cell::Alone,
                Cell::Halves,
                Cell::Two,
                Cell::Published,
                Cell::Scheduled,
                Cell::Held,
                Cell::Stuck,
                Cell::Stale,
                Cell::Backlog,
                Cell::BacklogMysql,
                Cell::BacklogOne,
                Cell::BacklogMany,
                Cell::BacklogSerial,
            ],
            Self::Cli => &[Cell::Config, Cell::Ordered, Cell::OrderedMysql, Cell::MirrorMysql, Cell::Publish],
            Self::Failures => &[
                Cell::Healthy,
                Cell::Waiting,
                Cell::Replay,
                Cell::HeldRetries,
                Cell::HeldKeys,
                Cell::Search,
                Cell::Console,
            ],
            Self::Lease => &[Cell::Handlers, Cell::HandlersNoWrite, Cell::Post, Cell::PostBatch],
            Self::Retention => &[Cell::Large],
            Self::Memory => &[Cell::Bodies, Cell::Partitions],
            Self::Pgqueue => &[
                Cell::PgqueueOne,
                Cell::PgqueueOrdered,
                Cell::PgqueueSet,
                Cell::PgqueueLatency,
                Cell::PgqueueBacklog,
                Cell::PgqueueHeld,
            ],
        }
    }

    pub(super) fn default_cells(self) -> Vec<Cell> {
        let opt_in = [Cell::Publish, Cell::Console, Cell::BacklogOne, Cell::BacklogMany, Cell::BacklogSerial];
        self.cells().iter().copied().filter(|cell| !opt_in.contains(cell)).collect()
    }
}
