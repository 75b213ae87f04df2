//! The operator's searches by key, aggregate and correlation id, lists in reverse, and the cancellation of scheduled events.

use std::sync::Arc;

use aftercommit_core::Message;
use aftercommit_inbox::dead_letters::{DeadLetter, FailureEntry, Query, StoredFailures};
use aftercommit_inbox::driver::failures::{Record, Scope};
use aftercommit_outbox::OutboxAdmin;
use aftercommit_outbox::admin::{Batch, OutboxEntry, OutboxFilter, Status};
use aftercommit_outbox::driver::HasOutbox;

use crate::database::{Database, SqlStore};
use crate::harness::billing_orders;

on_each_database!(
    stored_messages_are_found_by_exact_fields_and_listed_newest_first,
    events_are_found_by_their_key_and_cancelled_in_batches,
    id_is_found_among_many_consumers,
);

const VALUES: [&str; 5] =
    ["order-1", "Order-1", "order-10", "é\"\\\0'{failures}$1%", r#""aggregate_id":"order-1""#];

fn numbers(entries: &[FailureEntry]) -> Vec<usize> {
    entries.iter().map(|it| it.letter.message_id.as_ref().unwrap().as_str().parse().unwrap()).collect()
}

async fn stored_messages_are_found_by_exact_fields_and_listed_newest_first<S: SqlStore>(
    database: &Database<S>,
) {
    let scope = Scope::of(&billing_orders());
    let rows = Vec::from_iter((0..40_usize).map(|n| {
        // Groups of different sizes, of which one fills a page.
        let mut message = Message::new("").with_id(n.to_string()).with_type((n + 1).ilog2().to_string());
        [message.aggregate_id, message.correlation_id] = [n, n + 1].map(|n| Some(VALUES[n % 5].to_owned()));
        message.headers.set("aggregate_id", VALUES[0]);
        let letter = DeadLetter::of(&message);
        (Record::new(&scope, Arc::new(message), letter.message_id.clone()), letter)
    }));
    database.store.failure_admin().import(&scope, &rows).await.unwrap();
    let failures = StoredFailures::new(&database.store).unwrap();
    let mut query = Query::default();
    (query.newest_first, query.limit) = (true, Some(0));
    let (mut after, mut listed) = (failures.list(&query, None).await.unwrap().next, Vec::new());
    query.limit = Some(7);
    while after.is_some() {
        let page = failures.list(&query, after).await.unwrap();
        listed.extend(numbers(&page.letters));
        after = page.next;
    }
    assert_eq!(listed, Vec::from_iter((0..40).rev()));

    database.store.execute("UPDATE {s}.inbox_failures SET state = 'waiting' WHERE id % 2 = 0").await;
    for (index, value) in VALUES.into_iter().enumerate() {
        let mut queries = [query.clone(), query.clone()];
        (queries[0].aggregate_id, queries[1].correlation_id) =
            (Some(value.to_owned()), Some(value.to_owned()));
        for (offset, query) in queries.iter().enumerate() {
            let expected = Vec::from_iter((0..40).rev().filter(|n| (n + offset) % 5 == index).take(7));
            assert_eq!(numbers(&failures.list_in_any_state(query).await.unwrap()), expected, "{query:?}");
        }
    }
    query.rows = Some(Vec::new());
    assert_eq!(failures.count(&query).await.unwrap(), []);
}

fn ids(entries: Result<Vec<OutboxEntry>, aftercommit_core::StoreError>) -> Vec<String> {
    entries.unwrap().into_iter().map(|entry| entry.id).collect()
}

async fn events_are_found_by_their_key_and_cancelled_in_batches<
    S: SqlStore + HasOutbox<Outbox: OutboxAdmin>,
>(
    database: &Database<S>,
) {
    let sql = "INSERT INTO {s}.outbox_scheduled (event_id, destination, aggregate_id, partition_key, not_before) VALUES \
        ('z', 'orders', 'k', NULL, {time}), ('y', 'orders', 'k', {other}, {time}), ('x', 'mail', NULL, {key}, {time}), \
        ('w', 'orders', 'k', NULL, {time})";
    let [key, other] =
        if database.store.product() == "postgres" { ["'k'", "'o'"] } else { ["x'6b'", "x'6f'"] };
    database
        .store
        .execute(
            &sql.replace("{time}", &S::time("2100-01-01")).replace("{key}", key).replace("{other}", other),
        )
        .await;
    let (outbox, mut filter) = (database.store.outbox(), OutboxFilter::default());
    filter.key = Some(b"k".to_vec());
    let groups = outbox.scheduled_stats(&filter).await.unwrap();
    assert_eq!(
        Vec::from_iter(groups.iter().map(|it| (&*it.destination, it.events))),
        [("mail", 1), ("orders", 2)]
    );
    let mut batch = Batch { filter, after: 0, limit: 1, dry_run: true };
    let first = outbox.cancel_scheduled(&batch).await.unwrap().remove(0);
    assert_eq!((&*first.id, first.next_attempt_at.unwrap().unix_timestamp()), ("z", 4_102_444_800));
    (batch.after, batch.dry_run, batch.filter.status) = (first.position, false, Some(Status::Failed));
    assert_eq!(ids(outbox.cancel_scheduled(&batch).await), [""; 0]);
    batch.filter.status = None;
    assert_eq!(ids(outbox.cancel_scheduled(&batch).await), ["x"]);
    (batch.after, batch.limit) = (0, usize::MAX);
    let (one, other) = tokio::join!(outbox.cancel_scheduled(&batch), outbox.cancel_scheduled(&batch));
    assert_eq!([ids(one), ids(other)].concat(), ["z", "w"]);
    assert_eq!(ids(outbox.list_scheduled(&OutboxFilter::default(), 9).await), ["y"]);
}

async fn id_is_found_among_many_consumers<S: SqlStore>(database: &Database<S>) {
    let names = Vec::from_iter((0..205).map(|n| format!("c{n:03}")));
    let rows =
        Vec::from_iter(names.iter().map(|name| format!("('{name}', 'm'), ('{name}', 'other')"))).join(", ");
    database
        .store
        .execute(&format!("INSERT INTO {{s}}.inbox_messages (consumer_name, message_id) VALUES {rows}"))
        .await;
    assert_eq!(database.store.consumers().await.unwrap(), names);
    let mut filter = aftercommit_inbox::driver::admin::InboxFilter::default();
    filter.id = Some("m".to_owned());
    assert_eq!(database.store.list(&filter, usize::MAX).await.unwrap().len(), names.len());
}
