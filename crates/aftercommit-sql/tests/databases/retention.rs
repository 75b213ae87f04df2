//! Pruning, and the operator's queries of the inbox.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{MessageId, Subscription};
use aftercommit_inbox::driver::admin::{InboxEntry, InboxFilter, State};
use aftercommit_inbox::driver::failures::{Record, Scope};
use aftercommit_inbox::driver::retention::{Prune, Pruned};
use aftercommit_inbox::driver::{InboxAdmin as _, Session};
use tokio_util::sync::CancellationToken;

use crate::database::{Database, HOUR, SqlStore as _, Store, billing, granted, key};

on_each_database!(
    with_model [
        prune_deletes_only_its_consumers_old_records_in_small_batches,
        concurrent_prunes_archive_each_record_once,
        prune_clears_stale_attempts_and_keeps_unfinished_leases,
        prune_keeps_a_crash_count_until_its_last_start_is_old,
        every_state_is_listed_and_counted,
        prune_keeps_the_record_of_a_stored_message,
    ],
);

const DAY: Duration = Duration::from_hours(24);

/// Inserts records whose ids start with `prefix`.
async fn fill<S: Store>(db: &Database<S>, consumer: &str, prefix: &str, count: u64) {
    db.insert_records(consumer, (1..=count).map(|number| format!("{number}-{prefix}"))).await;
}

async fn older_than_a_week<S: Store>(db: &Database<S>) -> Prune {
    Prune::new(billing(), db.store.stats(None).await.unwrap()[0].now - 7 * DAY)
}

async fn run<S: Store>(db: &Database<S>, prune: &Prune) -> Pruned {
    prune.run(&db.store, &CancellationToken::new(), |_| {}).await.unwrap()
}

/// The other consumer's rows fill more pages than PostgreSQL reads in one batch.
async fn prune_deletes_only_its_consumers_old_records_in_small_batches<S: Store>(db: &Database<S>) {
    fill(db, "billing", "old", 2100).await;
    fill(db, "Billing", &"x".repeat(240), 4500).await;
    fill(db, "billing", "older", 100).await;
    db.pass(2 * DAY).await;
    fill(db, "billing", "new", 500).await;
    db.pass(6 * DAY).await;
    let mut prune = older_than_a_week(db).await;
    assert_eq!(db.store.pruned_through(&billing()).await.unwrap(), None);

    prune.dry_run = true;
    assert_eq!(run(db, &prune).await.records, 2200);
    assert_eq!(db.sandbox.claims().await.unwrap().len(), 7200);

    prune.dry_run = false;
    let (stop, mut first) = (CancellationToken::new(), 0);
    // The first batches can be empty: while another transaction is open, PostgreSQL keeps the row versions that `pass` replaced,
    // and they fill the first pages.
    let interrupt = |total: Pruned| {
        first = total.records;
        if first > 0 {
            stop.cancel();
        }
    };
    prune.run(&db.store, &stop, interrupt).await.unwrap();
    assert!((1..=2000).contains(&first), "{first}");
    assert_eq!(run(db, &prune).await.records, 2200 - first);
    let [other, own] = &db.store.stats(None).await.unwrap()[..] else { panic!("not two consumers") };
    assert_eq!((other.done, other.pruned_through, own.done, own.archived), (4500, None, 500, 0));
    assert!(own.pruned_through.unwrap() < prune.before && prune.before < own.oldest.unwrap(), "{own:?}");
    assert_eq!(db.store.pruned_through(&billing()).await.unwrap(), own.pruned_through);
}

async fn concurrent_prunes_archive_each_record_once<S: Store>(db: &Database<S>) {
    fill(db, "billing", "old", 2500).await;
    db.pass(8 * DAY).await;
    let before = db.entries(|filter| filter.id = Some("7-old".to_owned())).await;
    let mut prune = older_than_a_week(db).await;
    prune.archive = true;
    let (a, b, c) = tokio::join!(run(db, &prune), run(db, &prune), run(db, &prune));
    assert_eq!(a.records + b.records + c.records, 2500);
    let summary = db.store.stats(Some("billing")).await.unwrap().remove(0);
    assert_eq!((summary.done, summary.archived), (0, 2500));
    let after = db.entries(|filter| filter.id = Some("7-old".to_owned())).await;
    assert_eq!((after.len(), after[0].state, after[0].at), (1, State::Archived, before[0].at));
}

/// A page range applies to every partition, and positions repeat between them.
#[tokio::test]
async fn partitioned_inbox_is_pruned_on_postgres() {
    let db = Database::postgres().await;
    let partitions = (0..2).map(|n| {
        format!("CREATE TABLE {{s}}.part{n} PARTITION OF {{s}}.inbox_messages FOR VALUES WITH (MODULUS 2, REMAINDER {n});")
    });
    let partition = format!(
        "ALTER TABLE {{s}}.inbox_messages RENAME TO plain; \
         CREATE TABLE {{s}}.inbox_messages (LIKE {{s}}.plain INCLUDING ALL) PARTITION BY HASH (message_id); {}",
        partitions.collect::<String>()
    );
    db.store.execute(&partition).await;
    fill(&db, "billing", &"x".repeat(240), 9000).await;
    db.pass(8 * DAY).await;
    fill(&db, "billing", "new", 300).await;
    assert_eq!(run(&db, &older_than_a_week(&db).await).await.records, 9000);
    assert_eq!(db.store.stats(None).await.unwrap()[0].done, 300);
    db.remove().await;
}

async fn prune_clears_stale_attempts_and_keeps_unfinished_leases<S: Store>(db: &Database<S>) {
    let mut session = db.store.open().await.unwrap();
    let (dead_lettered, retried) = (key("dead-lettered"), key("retried"));
    db.acquire(&dead_lettered).await;
    db.acquire(&key("retried")).await;
    db.pass(HOUR).await;
    db.acquire(&retried).await;
    db.complete(&mut session, &retried).await;
    for id in ["retried", "vanished"] {
        session.record_failure(&billing(), &key(id).id, "503").await.unwrap();
    }
    session.record_start(&billing(), &key("crashed").id).await.unwrap();
    db.pass(8 * DAY).await;
    session.record_failure(&billing(), &key("failing").id, "503").await.unwrap();

    let mut prune = older_than_a_week(db).await;
    for dry_run in [true, false] {
        prune.dry_run = dry_run;
        let pruned = run(db, &prune).await;
        assert_eq!((pruned.records, pruned.attempts), (1, 3));
    }
    let left: Vec<_> = db.entries(|_| {}).await.into_iter().map(|entry| entry.id).collect();
    assert_eq!(left, ["failing", "dead-lettered"]);
    assert_eq!(db.acquire(&key("dead-lettered")).await, granted(2, Some(&dead_lettered)));
    assert_eq!(db.acquire(&key("retried")).await, granted(1, None));
}

async fn prune_keeps_a_crash_count_until_its_last_start_is_old<S: Store>(db: &Database<S>) {
    let ([failed, first, isolated, looping], consumer) =
        (["1", "2", "3", "4"].map(|id| key(id).id), billing());
    let mut session = db.store.open().await.unwrap();
    session.record_failure(&consumer, &failed, "503").await.unwrap();
    session.record_start(&consumer, &looping).await.unwrap();
    db.pass(8 * DAY).await;
    session.record_first_starts(&consumer, &[&failed, &first]).await.unwrap();
    for id in [&isolated, &looping] {
        session.record_start(&consumer, id).await.unwrap();
    }
    assert_eq!(run(db, &older_than_a_week(db).await).await.attempts, 0);
    assert_eq!(session.record_start(&consumer, &looping).await.unwrap(), 3);
    for entry in db.entries(|_| {}).await {
        assert_eq!(entry.last_failed_at.is_some(), entry.failures > 0, "{entry:?}");
    }
    db.pass(8 * DAY).await;
    assert_eq!(run(db, &older_than_a_week(db).await).await.attempts, 4);
}

async fn every_state_is_listed_and_counted<S: Store>(db: &Database<S>) {
    let mut session = db.store.open().await.unwrap();
    fill(db, "shipping", "done", 1).await;
    db.pass(DAY).await;
    db.acquire(&key("expired")).await;
    db.pass(2 * HOUR).await;
    session.record_failure(&billing(), &key("failed").id, "503").await.unwrap();
    db.pass(HOUR).await;
    let live = key("live");
    db.acquire(&live).await;

    let all = db.entries(|_| {}).await;
    let states: Vec<_> = all.iter().map(|entry| (&*entry.id, entry.state.as_str())).collect();
    assert_eq!(
        states,
        [("live", "processing"), ("failed", "unfinished"), ("expired", "unfinished"), ("1-done", "done")]
    );
    assert_eq!(
        (all[0].holder.as_ref(), all[0].lease_expires_at),
        (Some(&live.token), all[0].at.map(|at| at + HOUR))
    );
    assert_eq!((all[1].failures, all[1].last_error.as_deref(), all[1].leases), (1, Some("503"), None));

    let filters: [(fn(&mut InboxFilter), &[InboxEntry]); 5] = [
        (|filter| filter.consumer = Some("shipping".to_owned()), &all[3..]),
        (|filter| filter.state = Some(State::Unfinished), &all[1..3]),
        (|filter| filter.older_than = Some(2 * HOUR), &all[2..]),
        (|filter| filter.newer_than = Some(2 * HOUR), &all[..2]),
        (|filter| filter.older_than = Some(Duration::MAX), &[]),
    ];
    for (filter, expected) in filters {
        assert_eq!(db.entries(filter).await, expected);
    }
    assert_eq!(db.store.list(&InboxFilter::default(), 2).await.unwrap(), all[..2]);
    let stats = db.store.stats(None).await.unwrap();
    let counts: Vec<_> =
        stats.iter().map(|it| (&*it.consumer, it.done, it.processing, it.unfinished)).collect();
    assert_eq!(counts, [("billing", 0, 1, 2), ("shipping", 1, 0, 0)]);
}

async fn prune_keeps_the_record_of_a_stored_message<S: Store>(db: &Database<S>) {
    for (consumer, id) in [("billing", "2-old"), ("shipping", "3-old")] {
        let scope = Scope::of(&Subscription::new(consumer, "orders").unwrap().unordered());
        let record = Record::new(&scope, Arc::default(), MessageId::new(id).ok());
        db.store.failure_store().enqueue(&scope, &[record]).await.unwrap();
    }
    fill(db, "billing", "old", 3).await;
    db.pass(8 * DAY).await;
    assert_eq!(run(db, &older_than_a_week(db).await).await.records, 2);
    assert_eq!(db.entries(|_| {}).await[0].id, "2-old");
}
