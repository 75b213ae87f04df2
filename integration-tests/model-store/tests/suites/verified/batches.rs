//! Calls with several messages.

use super::*;

trials!(
    backlog_shares_a_call_and_one_message_waits_for_nothing,
    failed_batch_is_split_and_its_key_waits_for_the_bad_message,
    batch_without_records_is_dead_lettered_whole_and_pauses_nothing,
    batch_whose_claim_commits_alone_is_dead_lettered_whole,
    reused_id_in_a_batch_blocks_only_later_messages,
    throttled_batch_is_not_split,
    timed_out_batch_waits_for_its_late_commit,
    external_calls_are_not_batched,
);

/// The first character of each id is its key.
async fn start_with(consumer: Consumer<ModelStore>, ids: &[&str]) -> (Running, Arc<dyn Broker>) {
    let broker = broker_with(&subscription(), &[]).await;
    let messages = ids.iter().map(|&id| Message::new("").with_id(id.to_owned()).with_key(id[..1].to_owned()));
    publish_messages(&*broker, messages.collect()).await;
    let running = start(consumer.lanes(1).max_batch(10), &broker).await;
    sleep(SECOND).await;
    (running, broker)
}

async fn backlog_shares_a_call_and_one_message_waits_for_nothing(database: &Database, _: &ModelStore) {
    let application = Application::new(database);
    application.commit("a2").await;
    let consumer = application.consumer(database.connect(4), correct);
    let (running, broker) = start_with(consumer, &["a3", "a2", "a1", "a1"]).await;
    publish(&*broker, &["b"]).await;
    sleep(SECOND / 100).await;
    assert_eq!(application.calls_in_order(), ["a3,a1", "b"]);
    assert_eq!(applied_and_duplicates(&running), [3, 2]);
}

async fn failed_batch_is_split_and_its_key_waits_for_the_bad_message(database: &Database, _: &ModelStore) {
    let application = Application::new(database);
    let respond = async |application, ids: String| {
        if ids.contains("a2") { Err(Failure::transient("500")) } else { correct(application, ids).await }
    };
    let consumer = application.consumer(database.connect(4), respond).without_circuit_breaker();
    let (running, _broker) = start_with(consumer, &["a1", "a2", "a3", "b1", "b2"]).await;
    assert_eq!(applied_and_duplicates(&running), [3, 0]);
    let rows =
        Vec::from_iter(database.stored_messages().into_iter().map(|row| (row.id, row.state, row.attempts)));
    assert_eq!(rows, [("a2".to_owned(), State::Retrying, 1), ("a3".to_owned(), State::Waiting, 0)]);
}

async fn batch_without_records_is_dead_lettered_whole_and_pauses_nothing(
    database: &Database,
    store: &ModelStore,
) {
    let application = Application::new(database);
    let ids = ["a1", "a2", "a3", "b1"];
    let (running, _broker) =
        start_with(application.consumer(database.connect(4), async |_, _| Ok(())), &ids).await;
    sleep(SECOND * 600).await;
    assert_eq!(dead_letter_ids(store, FailureClass::Unverified).await, ids);
    assert_eq!((application.calls().len(), pause_reason(store).await), (1, None));
    assert!(running.health().is_ready());
}

async fn batch_whose_claim_commits_alone_is_dead_lettered_whole(database: &Database, store: &ModelStore) {
    let application = Application::new(database);
    let respond = async |application: Application, ids: String| {
        application.commit(&ids).await;
        if ids.contains("a1") { Err(Failure::transient("500")) } else { Ok(()) }
    };
    // The last two are still queued when their key fails.
    let ids = Vec::from_iter((10..22).map(|number| format!("a{number}")));
    let ids = Vec::from_iter(ids.iter().map(String::as_str));
    let (running, _broker) = start_with(application.consumer(database.connect(4), respond), &ids).await;
    sleep(SECOND * 10).await;
    assert_eq!(dead_letter_ids(store, FailureClass::Transient).await, ids[..10]);
    assert_eq!(application.calls_in_order(), [ids[..10].join(","), ids[10..].join(",")]);
    assert!(running.health().is_ready());
}

async fn reused_id_in_a_batch_blocks_only_later_messages(database: &Database, store: &ModelStore) {
    let application = Application::new(database);
    application.commit_as("a2", "other").await;
    let subscription = subscription().with_retry(RetryPolicy::default().blocking_dead_letters());
    let broker = broker_with(&subscription, &[]).await;
    let messages =
        ["a1", "a2", "a3"].map(|id| Message::new("").with_id(id).with_key("a").with_type("placed"));
    publish_messages(&*broker, messages.into()).await;
    let consumer = application.consumer(database.connect(4), correct).lanes(1).max_batch(10);
    let _running = consumer.start(broker, subscription).await.unwrap();
    sleep(SECOND * 10).await;
    assert_eq!(application.calls(), ["a1"]);
    assert_eq!(dead_letter_ids(store, FailureClass::Invariant).await, ["a2"]);
}

async fn throttled_batch_is_not_split(database: &Database, _: &ModelStore) {
    let application = Application::new(database);
    let respond = async |application: Application, ids| {
        if application.calls().len() == 1 { Err(throttled()) } else { correct(application, ids).await }
    };
    let (running, _broker) =
        start_with(application.consumer(database.connect(4), respond), &["a1", "a2", "a3"]).await;
    sleep(SECOND * 95).await;
    assert_eq!(application.calls().len(), 1);
    sleep(SECOND * 15).await;
    assert_eq!(application.calls_in_order()[1..].join(","), "a1,a2,a3");
    assert_eq!(applied_and_duplicates(&running), [3, 0]);
}

async fn timed_out_batch_waits_for_its_late_commit(database: &Database, _: &ModelStore) {
    let application = Application::new(database);
    let respond = async |application: Application, ids| {
        application.commit_after(SECOND * 20, ids);
        Err(timed_out())
    };
    let (running, _broker) =
        start_with(application.consumer(database.connect(4), respond), &["a1", "a2", "b1"]).await;
    sleep(SECOND * 25).await;
    assert_eq!((application.calls().len(), applied_and_duplicates(&running)), (1, [3, 0]));
}

async fn external_calls_are_not_batched(database: &Database, _: &ModelStore) {
    let application = Application::external(database);
    let _running = start_with(application.consumer(database.connect(4), correct), &["a1", "a2"]).await;
    assert_eq!(application.calls_in_order(), ["a1", "a2"]);
}
