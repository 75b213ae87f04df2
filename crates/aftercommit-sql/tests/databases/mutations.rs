//! Mutation tests of the suites. Each mutation of a broken store or outbox must fail exactly its listed tests, and every
//! test must fail for some mutation. They run on SQLite, and on PostgreSQL where SQLite lacks the ability.
//!
//! `store.txt` and `outbox.txt` hold the lists. A change there means that a test began or ceased to detect a fault.

mod table;

use std::path::PathBuf;

use aftercommit_conformance::driver::{outbox, store};
use aftercommit_conformance::trial::Trial;
use test_support::suites::{self, AnyOutboxFixture, AnyStore, AnyStoreFixture};

use crate::sandbox;
use table::{Table, failures, names};

/// No test here checks crash recovery, so commits need not be synced.
fn folder() -> PathBuf {
    let memory = PathBuf::from("/dev/shm");
    if memory.exists() { memory } else { std::env::temp_dir() }
}

fn supported(trials: Vec<Trial>) -> Vec<Trial> {
    trials.into_iter().filter(|trial| trial.absent().is_none()).collect()
}

fn store_on_sqlite(broken: store::Broken) -> Vec<Trial> {
    let fixture = store::BrokenFixture::new(sandbox::sqlite::Fixture(folder()), broken);
    supported(suites::store(&AnyStoreFixture::new(fixture, AnyStore::basic)))
}

fn store_on_postgres_only(broken: store::Broken) -> Vec<Trial> {
    let sqlite = names(&store_on_sqlite(broken));
    let fixture = store::BrokenFixture::new(sandbox::postgres::Fixture, broken);
    let trials = supported(suites::store(&AnyStoreFixture::new(fixture, AnyStore::basic))).into_iter();
    trials.filter(|trial| !sqlite.contains(trial.name())).collect()
}

fn outbox_on_sqlite(broken: outbox::Broken) -> Vec<Trial> {
    let fixture = outbox::BrokenFixture::new(sandbox::sqlite::outbox::Fixture(folder()), broken);
    let mut trials = supported(suites::outbox(&AnyOutboxFixture::new(fixture)));
    if broken != outbox::Broken::ClaimsFew {
        // This test takes longer than all others together, so it runs only for its own mutation.
        trials.retain(|trial| !trial.name().ends_with("empty_and_large_batches_are_appended"));
    }
    trials
}

fn store_table() -> Table<store::Broken> {
    let any = store::Broken::FoldsCase;
    let known = [store_on_sqlite(any), store_on_postgres_only(any)].concat();
    Table::read(include_str!("mutations/store.txt"), store::Broken::ALL, &names(&known))
}

#[test]
fn each_store_mutation_fails_exactly_its_listed_tests_on_sqlite() {
    store_table().compare(store_on_sqlite);
}

#[test]
fn each_store_mutation_fails_exactly_its_listed_tests_on_postgres() {
    store_table().compare(store_on_postgres_only);
}

#[test]
fn each_outbox_mutation_fails_exactly_its_listed_tests() {
    let known = names(&outbox_on_sqlite(outbox::Broken::ClaimsFew));
    Table::read(include_str!("mutations/outbox.txt"), outbox::Broken::ALL, &known).compare(outbox_on_sqlite);
}

/// It needs concurrent transactions.
#[test]
fn outbox_that_skips_late_commits_is_detected_on_postgres() {
    let fixture =
        outbox::BrokenFixture::new(sandbox::postgres::outbox::Fixture, outbox::Broken::PassesOverLatecomers);
    let trials = suites::outbox(&AnyOutboxFixture::new(fixture)).into_iter();
    let late: Vec<_> =
        trials.filter(|trial| trial.name().ends_with("late_committed_event_is_claimed")).collect();
    assert_eq!(late.len(), 1);
    assert_eq!(failures(late).len(), 1, "the test passed with the broken outbox");
}
