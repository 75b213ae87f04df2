//! The store and outbox suites on every database, and the broker suite on PostgreSQL.

use std::env::temp_dir;
use std::process::ExitCode;
use std::sync::Arc;

use aftercommit_conformance::broker::{BrokerFixture, trials};
use aftercommit_conformance::trial;
use test_servers::services::mysql::Flavor;
use test_support::sql::{broker, mysql, postgres, sqlite};
use test_support::suites::{self, AnyOutboxFixture, AnyStore, AnyStoreFixture};

fn main() -> ExitCode {
    let pg_store = AnyStoreFixture::new(postgres::Fixture, AnyStore::full);
    let serializable = AnyStoreFixture::new(postgres::Serializable, AnyStore::full);
    let pg_outbox = AnyOutboxFixture::new(postgres::outbox::Fixture);
    let sqlite_store = AnyStoreFixture::new(sqlite::Fixture(temp_dir()), AnyStore::full);
    let sqlite_outbox = AnyOutboxFixture::new(sqlite::outbox::Fixture(temp_dir()));
    let pgqueue: Arc<dyn BrokerFixture> = Arc::new(test_support::pgqueue::Fixture);
    let mut groups = vec![
        ("pgqueue", trials(&pgqueue)),
        ("postgres::store", suites::store(&pg_store)),
        ("postgres::store", suites::sequences(&pg_store, broker)),
        ("postgres::store::serializable", suites::sequences(&serializable, broker)),
        ("postgres::outbox", suites::outbox(&pg_outbox)),
        ("sqlite::store", suites::store(&sqlite_store)),
        ("sqlite::store", suites::sequences(&sqlite_store, broker)),
        ("sqlite::outbox", suites::outbox(&sqlite_outbox)),
    ];
    for (flavor, xa_name, plain_name, outbox_name) in [
        (Flavor::MySql, "mysql::store", "mysql::plain_store", "mysql::outbox"),
        (Flavor::MariaDb, "mariadb::store", "mariadb::plain_store", "mariadb::outbox"),
    ] {
        for (name, is_plain) in [(xa_name, false), (plain_name, true)] {
            let store = AnyStoreFixture::new(mysql::Fixture { flavor, is_plain }, AnyStore::full);
            groups.extend([(name, suites::store(&store)), (name, suites::sequences(&store, broker))]);
        }
        let outbox = AnyOutboxFixture::new(mysql::outbox::Fixture(flavor));
        groups.push((outbox_name, suites::outbox(&outbox)));
    }
    let trials =
        groups.into_iter().flat_map(|(name, trials)| trials.into_iter().map(|trial| trial.under(name)));
    trial::main(trials.collect(), trial::runtime)
}
