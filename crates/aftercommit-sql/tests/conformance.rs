//! The store and outbox suites on every database.

mod stage;

use std::env::temp_dir;
use std::process::ExitCode;
use std::sync::Arc;

use aftercommit_conformance::outbox::{self, OutboxFixture};
use aftercommit_conformance::store::{self, StoreFixture};
use aftercommit_conformance::trial;
use aftercommit_sql::{MySqlInbox, MySqlOutbox, PgInbox, PgOutbox, SqliteInbox, SqliteOutbox};
use xtask::services::mysql::Flavor;

use stage::{broker, mysql, postgres, sqlite};

fn main() -> ExitCode {
    let pg_store: Arc<dyn StoreFixture<PgInbox>> = Arc::new(postgres::Fixture);
    let serializable: Arc<dyn StoreFixture<PgInbox>> = Arc::new(postgres::Serializable);
    let pg_outbox: Arc<dyn OutboxFixture<PgOutbox>> = Arc::new(postgres::outbox::Fixture);
    let sqlite_store: Arc<dyn StoreFixture<SqliteInbox>> = Arc::new(sqlite::Fixture(temp_dir()));
    let sqlite_outbox: Arc<dyn OutboxFixture<SqliteOutbox>> = Arc::new(sqlite::outbox::Fixture(temp_dir()));
    let mut groups = vec![
        ("postgres::store", store::trials(&pg_store)),
        ("postgres::store", store::sequence_trials(&pg_store, broker)),
        ("postgres::store::serializable", store::sequence_trials(&serializable, broker)),
        ("postgres::outbox", outbox::trials(&pg_outbox)),
        ("sqlite::store", store::trials(&sqlite_store)),
        ("sqlite::store", store::sequence_trials(&sqlite_store, broker)),
        ("sqlite::outbox", outbox::trials(&sqlite_outbox)),
    ];
    for (flavor, xa_name, plain_name, outbox_name) in [
        (Flavor::MySql, "mysql::store", "mysql::plain_store", "mysql::outbox"),
        (Flavor::MariaDb, "mariadb::store", "mariadb::plain_store", "mariadb::outbox"),
    ] {
        for (name, is_plain) in [(xa_name, false), (plain_name, true)] {
            let store: Arc<dyn StoreFixture<MySqlInbox>> = Arc::new(mysql::Fixture { flavor, is_plain });
            groups.extend([(name, store::trials(&store)), (name, store::sequence_trials(&store, broker))]);
        }
        let outbox: Arc<dyn OutboxFixture<MySqlOutbox>> = Arc::new(mysql::outbox::Fixture(flavor));
        groups.push((outbox_name, outbox::trials(&outbox)));
    }
    let trials =
        groups.into_iter().flat_map(|(name, trials)| trials.into_iter().map(|trial| trial.under(name)));
    trial::main(trials.collect(), trial::runtime)
}
