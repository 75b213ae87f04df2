//! The inbox and relay suites on every pair of broker and database. xtask's lists decide which of them a tier runs.

use std::sync::Arc;

use aftercommit_conformance::broker::{Ability, BrokerFixture};
use aftercommit_conformance::driver::inbox::InboxFixture;
use aftercommit_conformance::trial::{Absent, Trial};
use aftercommit_end_to_end::inbox_fixtures::{
    FLAVORS, MySqlInboxFixture, PostgresInboxFixture, SqliteInboxFixture,
};
use aftercommit_end_to_end::until::TIMEOUT;
use aftercommit_pulsar::SubscriptionType;
use aftercommit_rabbitmq::QueueType;
use test_support::suites::{self, AnyInboxFixture, AnyOutboxFixture, AnyStore};
use test_support::{kafka, memory, pgqueue, pulsar, rabbitmq, rocketmq, sql, sqlqueue};

use crate::support::under;

pub(crate) fn trials() -> impl Iterator<Item = Trial> {
    let memory = memory::Fixture { timeout: TIMEOUT, ..memory::Fixture::default() };
    let failover = pulsar::Fixture { subscription_type: SubscriptionType::Failover };
    let fifo = rocketmq::Fixture { is_fifo: true, ..rocketmq::Fixture::default() };
    let groups = [
        ("on_memory", with_each_database(memory)),
        ("on_memory", with_plain_transactions(memory)),
        ("on_sqlqueue", with_each_database(sqlqueue::Fixture)),
        ("on_pgqueue", with_each_database(pgqueue::Fixture)),
        ("on_rabbitmq", with_each_database(rabbitmq::Fixture { queue_type: QueueType::Quorum })),
        ("on_rabbitmq_classic", with_each_database(rabbitmq::Fixture { queue_type: QueueType::Classic })),
        ("on_kafka", with_each_database(kafka::Fixture::default())),
        ("on_pulsar", ordered_where_needed(pulsar::Fixture::default(), failover)),
        ("on_rocketmq", ordered_where_needed(rocketmq::Fixture::default(), fifo)),
    ];
    groups.into_iter().flat_map(|(name, trials)| under(name, trials))
}

/// Runs the tests that need order in the broker's ordered mode, and the others in its default mode.
fn ordered_where_needed(default: impl BrokerFixture, ordered: impl BrokerFixture) -> Vec<Trial> {
    let order = format!("{:?}", Ability::Order);
    let needs_order = |trial: &Trial| trial.absent().is_some_and(|absent| absent.what == order);
    let both = with_each_database(default).into_iter().zip(with_each_database(ordered));
    both.map(|(default, ordered)| if needs_order(&default) { ordered } else { default }).collect()
}

fn with_each_database(broker: impl BrokerFixture) -> Vec<Trial> {
    let broker: Arc<dyn BrokerFixture> = Arc::new(broker);
    let on = |inbox_fixture: Arc<AnyInboxFixture>, outbox: AnyOutboxFixture| {
        let relay = under("relay", suites::relay(&broker, &outbox)).collect();
        inbox_on(&broker, &inbox_fixture).into_iter().chain(under(inbox_fixture.product(), relay))
    };
    let postgres = on(
        AnyInboxFixture::new(PostgresInboxFixture::Sqlx, AnyStore::full),
        AnyOutboxFixture::new(sql::postgres::outbox::Fixture),
    );
    let sqlite = on(
        AnyInboxFixture::new(SqliteInboxFixture, AnyStore::full),
        AnyOutboxFixture::new(sql::sqlite::outbox::Fixture(std::env::temp_dir())),
    );
    let mysql = FLAVORS.into_iter().flat_map(|flavor| {
        on(
            AnyInboxFixture::new(MySqlInboxFixture { flavor, is_plain: false }, AnyStore::full),
            AnyOutboxFixture::new(sql::mysql::outbox::Fixture(flavor)),
        )
    });
    postgres.chain(sqlite).chain(mysql.map(skip_if_it_ends_the_transaction)).collect()
}

fn inbox_on(broker: &Arc<dyn BrokerFixture>, inbox_fixture: &Arc<AnyInboxFixture>) -> Vec<Trial> {
    let trials = under("inbox", suites::inbox(broker, inbox_fixture))
        .chain(under("stored", suites::stored_failures(broker, inbox_fixture)));
    under(inbox_fixture.product(), trials.collect()).collect()
}

/// The inbox suite with plain transactions on MySQL and MariaDB. They do not depend on the broker, so one suffices.
fn with_plain_transactions(broker: impl BrokerFixture) -> Vec<Trial> {
    let broker: Arc<dyn BrokerFixture> = Arc::new(broker);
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
        .flat_map(|flavor| {
            inbox_on(
                &broker,
                &AnyInboxFixture::new(MySqlInboxFixture { flavor, is_plain: true }, AnyStore::full),
            )
        })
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
