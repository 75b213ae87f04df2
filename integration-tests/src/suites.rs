//! The suites that combine a broker and a database, compiled here once instead of for each broker.

use std::sync::Arc;

use aftercommit_conformance::broker::BrokerFixture;
use aftercommit_conformance::inbox::Books;
use aftercommit_conformance::outbox::{Broken, BrokenFixture, BrokenOutbox, OutboxFixture};
use aftercommit_conformance::trial::{Absent, Trial};
use aftercommit_conformance::{inbox, relay};
use aftercommit_inbox::{InboxAdmin, LeaseStore};
use aftercommit_outbox::OutboxStore;
use aftercommit_sql::SqliteOutbox;

use crate::books::{FLAVORS, MySqlBooks, PostgresBooks, SqliteBooks};

// A link to aftercommit-sql's fixtures. Unlike `#[path]`, a link is followed by `cargo package`.
mod database;

/// The inbox and relay suites with each database. The two broker fixtures may be the same.
#[must_use]
pub fn trials(with_server: &Arc<dyn BrokerFixture>, with_sqlite: &Arc<dyn BrokerFixture>) -> Vec<Trial> {
    let postgres = on(with_server, PostgresBooks::Sqlx, database::postgres::outbox::Fixture);
    let sqlite = on(with_sqlite, SqliteBooks, database::sqlite::outbox::Fixture(std::env::temp_dir()));
    let mysql = FLAVORS.into_iter().flat_map(|flavor| {
        on(with_server, MySqlBooks { flavor, is_plain: false }, database::mysql::outbox::Fixture(flavor))
    });
    postgres.into_iter().chain(sqlite).chain(mysql.map(skip_if_it_ends_the_transaction)).collect()
}

fn on<B: Books, O: OutboxStore>(
    broker: &Arc<dyn BrokerFixture>,
    books: B,
    outbox: impl OutboxFixture<O>,
) -> Vec<Trial>
where
    B::Store: LeaseStore + InboxAdmin + Clone,
{
    let outbox: Arc<dyn OutboxFixture<O>> = Arc::new(outbox);
    let relay = under(books.product(), under("relay", relay::trials(broker, &outbox)).collect());
    inbox_on(broker, books).into_iter().chain(relay).collect()
}

fn inbox_on<B: Books>(broker: &Arc<dyn BrokerFixture>, books: B) -> Vec<Trial>
where
    B::Store: LeaseStore + InboxAdmin + Clone,
{
    let books = Arc::new(books);
    let trials = under("inbox", inbox::trials(broker, &books))
        .chain(under("inbox", inbox::lease_and_retention_trials(broker, &books)))
        .chain(under("stored", inbox::stored_failure_trials(broker, &books)));
    under(books.product(), trials.collect()).collect()
}

/// The inbox suite with plain transactions on MySQL and MariaDB. They do not depend on the broker, so one suffices.
#[must_use]
pub fn with_plain_transactions(broker: &Arc<dyn BrokerFixture>) -> Vec<Trial> {
    let skip = |trial: Trial| {
        if !trial.name().ends_with("::batch_handler_ending_the_transaction_affects_no_other_message") {
            return trial;
        }
        trial.without(Absent {
            what: "refusing a batch handler's COMMIT".into(),
            reason: "every message of the call is dead-lettered as partly applied".into(),
        })
    };
    FLAVORS
        .into_iter()
        .flat_map(|flavor| inbox_on(broker, MySqlBooks { flavor, is_plain: true }))
        .map(skip)
        .collect()
}

/// Skips the tests in which a handler's COMMIT or ROLLBACK must have an effect.
fn skip_if_it_ends_the_transaction(trial: Trial) -> Trial {
    const TESTS: [&str; 4] = [
        "::raw_commit_is_never_acknowledged_as_applied",
        "::raw_rollback_is_never_acknowledged_as_applied",
        "::handler_ending_the_transaction_affects_no_other_message",
        "::batch_handler_ending_the_transaction_affects_no_other_message",
    ];
    if !TESTS.iter().any(|test| trial.name().ends_with(test)) {
        return trial;
    }
    trial.without(Absent {
        what: "ending the transaction".into(),
        reason: "the server refuses a handler's COMMIT and ROLLBACK".into(),
    })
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
