//! Reading a message's counters.

use aftercommit_core::ConsumerName;
use aftercommit_inbox::driver::Session;
use aftercommit_inbox::driver::store::Counters;

use crate::database::{Database, Store, billing, key};

on_each_database!(with_model[counters_follow_failures_starts_and_dead_lettering]);

async fn counters_follow_failures_starts_and_dead_lettering<S: Store>(db: &Database<S>) {
    const ERROR: &str = r"no 'café' in {attempts} \ $1";
    let (id, mut session, mut reader) =
        (key("a'").id, db.store.open().await.unwrap(), db.store.open().await.unwrap());
    let mut read = async || {
        let counters = reader.counters(&billing(), &id).await.unwrap();
        (counters.failures, counters.starts, counters.last_error)
    };
    assert_eq!(read().await, (0, 0, None));
    session.record_start(&billing(), &id).await.unwrap();
    assert_eq!(read().await, (0, 1, None));
    for error in ["503", ERROR] {
        session.record_failure(&billing(), &id, error).await.unwrap();
    }
    for (consumer, id) in [(ConsumerName::new("Billing").unwrap(), &id), (billing(), &key("A'").id)] {
        assert_eq!(session.counters(&consumer, id).await.unwrap(), Counters::default());
    }
    // An open transaction does not block the read.
    session.begin_and_claim(&billing(), &[&id]).await.unwrap();
    assert_eq!(read().await, (2, 1, Some(ERROR.to_owned())));
    session.rollback().await.unwrap();
    session.record_dead_letter(&billing(), &id).await.unwrap();
    assert_eq!(read().await, (0, 0, Some(ERROR.to_owned())));
    session.forget_attempts_of(&billing(), &[&id]).await.unwrap();
    assert_eq!(read().await, (0, 0, None));
}
