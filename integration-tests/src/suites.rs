//! The suites that combine a broker and a database, compiled here once instead of for each broker.

use std::sync::Arc;

use aftercommit_conformance::broker::BrokerFixture;
use aftercommit_conformance::outbox::{Broken, BrokenFixture, BrokenOutbox, OutboxFixture};
use aftercommit_conformance::trial::Trial;
use aftercommit_conformance::{inbox, relay};
use aftercommit_sql::{PgOutbox, SqliteOutbox};

use crate::books::{PostgresBooks, SqliteBooks};

// A link to aftercommit-sql's fixtures. Unlike `#[path]`, a link is followed by `cargo package`.
mod database;

/// The inbox and relay suites with PostgreSQL and with SQLite. The two broker fixtures may be the same.
#[must_use]
pub fn trials(with_postgres: &Arc<dyn BrokerFixture>, with_sqlite: &Arc<dyn BrokerFixture>) -> Vec<Trial> {
    let postgres: Arc<dyn OutboxFixture<PgOutbox>> = Arc::new(database::postgres::outbox::Fixture);
    let folder = std::env::temp_dir();
    let sqlite: Arc<dyn OutboxFixture<SqliteOutbox>> = Arc::new(database::sqlite::outbox::Fixture(folder));
    let mut trials = Vec::new();
    trials.extend(under("postgres::inbox", inbox::trials(with_postgres, &Arc::new(PostgresBooks))));
    trials.extend(under(
        "postgres::inbox",
        inbox::lease_and_retention_trials(with_postgres, &Arc::new(PostgresBooks)),
    ));
    trials.extend(under(
        "postgres::stored",
        inbox::stored_failure_trials(with_postgres, &Arc::new(PostgresBooks)),
    ));
    trials.extend(under("postgres::relay", relay::trials(with_postgres, &postgres)));
    trials.extend(under("sqlite::inbox", inbox::trials(with_sqlite, &Arc::new(SqliteBooks))));
    trials.extend(under(
        "sqlite::inbox",
        inbox::lease_and_retention_trials(with_sqlite, &Arc::new(SqliteBooks)),
    ));
    trials.extend(under("sqlite::stored", inbox::stored_failure_trials(with_sqlite, &Arc::new(SqliteBooks))));
    trials.extend(under("sqlite::relay", relay::trials(with_sqlite, &sqlite)));
    trials
}

/// The relay suite on SQLite, optionally with an outbox that violates a guarantee.
#[must_use]
pub fn relay_on_sqlite(broker: &Arc<dyn BrokerFixture>, broken: Option<Broken>) -> Vec<Trial> {
    let sqlite = database::sqlite::outbox::Fixture(std::env::temp_dir());
    let Some(broken) = broken else {
        let sqlite: Arc<dyn OutboxFixture<SqliteOutbox>> = Arc::new(sqlite);
        return relay::trials(broker, &sqlite);
    };
    let sqlite: Arc<dyn OutboxFixture<BrokenOutbox<SqliteOutbox>>> =
        Arc::new(BrokenFixture::new(sqlite, broken));
    relay::trials(broker, &sqlite)
}

/// Prefixes the name of each test.
pub fn under(prefix: &str, trials: Vec<Trial>) -> impl Iterator<Item = Trial> {
    trials.into_iter().map(move |trial| trial.under(prefix))
}
