//! Applications that omit the claim, respond early, or commit the claim alone.

use aftercommit_inbox::dead_letters::{Bulk, IfHandled};

use super::*;

trials!(
    late_record_is_awaited_without_another_call,
    success_without_a_record_is_a_dead_letter_until_a_forced_replay,
    success_without_a_record_is_not_repeated_after_a_crash,
    copy_of_a_discarded_unverified_message_is_not_sent,
    several_missing_records_pause_and_resuming_repeats_none,
    several_missing_records_among_successes_pause_nothing,
    graceful_shutdown_stores_the_dead_letter_first,
    error_with_a_record_is_a_dead_letter,
    error_with_a_record_is_a_dead_letter_although_a_copy_was_acknowledged,
);

async fn without_record(_: Application, _: String) -> Result<(), Failure> {
    Ok(())
}

async fn rolls_back_bad_ones(application: Application, id: String) -> Result<(), Failure> {
    if id.starts_with("bad") { Ok(()) } else { correct(application, id).await }
}

async fn run(store: &ModelStore, bulk: Bulk) {
    StoredFailures::new(store).unwrap().run(&Query::default(), &bulk, |_, _, _| {}).await.unwrap();
    sleep(SECOND * 60).await;
}

async fn late_record_is_awaited_without_another_call(database: &Database, store: &ModelStore) {
    let broker = broker_with(&subscription(), &["a"]).await;
    let application = Application::new(database);
    let early = async |application: Application, id| {
        application.commit_after(SECOND * 8, id);
        Ok(())
    };
    let running = start(application.consumer(database.connect(4), early), &broker).await;
    sleep(SECOND * 7).await;
    assert_eq!(running.counts().get(Outcome::Applied), 0);
    sleep(SECOND * 600).await;
    assert_eq!(running.counts().get(Outcome::Applied), 1);
    assert_eq!((application.calls().len(), pause_reason(store).await), (1, None));
}

async fn success_without_a_record_is_a_dead_letter_until_a_forced_replay(
    database: &Database,
    store: &ModelStore,
) {
    let broker = broker_with(&subscription(), &["bad"]).await;
    let application = Application::new(database);
    let first = start(application.consumer(database.connect(4), rolls_back_bad_ones), &broker).await;
    sleep(SECOND * 11).await;
    assert!(dead_letters(store).await[0].2.contains("its work may have been done"));
    publish(&*broker, &["good", "bad"]).await;
    first.until(sleep(SECOND * 600)).await.unwrap();

    let _repaired = start(application.consumer(database.connect(4), correct), &broker).await;
    run(store, Bulk::replay().force_overtaken(true)).await;
    assert_eq!(application.calls(), ["bad", "good"]);
    assert_eq!(dead_letter_ids(store, FailureClass::Unverified).await, ["bad"]);
    run(store, Bulk::replay().if_handled(IfHandled::Replay)).await;
    assert_eq!(application.calls(), ["bad", "bad", "good"]);
    assert_eq!((database.stored_messages().len(), pause_reason(store).await), (0, None));
}

/// A shutdown that times out ends the lanes as a crash would.
async fn success_without_a_record_is_not_repeated_after_a_crash(database: &Database, store: &ModelStore) {
    let broker = broker_with(&subscription(), &[]).await;
    for (application, id) in [(Application::new(database), "a"), (Application::external(database), "b")] {
        publish(&*broker, &[id]).await;
        for _ in 0..3 {
            let consumer =
                application.consumer(database.connect(4), without_record).shutdown_timeout(SECOND / 100);
            let running = start(consumer, &broker).await;
            sleep(SECOND).await;
            let _ = running.until(async {}).await;
        }
        let running = start(application.consumer(database.connect(4), correct), &broker).await;
        running.until(sleep(SECOND * 600)).await.unwrap();
        assert_eq!(application.calls(), [id]);
    }
    assert_eq!(dead_letter_ids(store, FailureClass::Unverified).await, ["a", "b"]);
    assert_eq!((lag(&broker).await, pause_reason(store).await), (0, None));
}

async fn copy_of_a_discarded_unverified_message_is_not_sent(database: &Database, store: &ModelStore) {
    let broker = broker_with(&subscription(), &["a"]).await;
    let application = Application::new(database);
    let _running = start(application.consumer(database.connect(4), without_record), &broker).await;
    sleep(SECOND * 60).await;
    run(store, Bulk::discard()).await;
    assert_eq!(database.stored_messages().len(), 0);
    publish(&*broker, &["a"]).await;
    sleep(SECOND * 60).await;
    assert_eq!(application.calls(), ["a"]);
    assert_eq!(dead_letter_ids(store, FailureClass::Unverified).await, ["a"]);
}

async fn several_missing_records_pause_and_resuming_repeats_none(database: &Database, store: &ModelStore) {
    let ids = Vec::from_iter((10..50).map(|number| number.to_string()));
    let broker = broker_with(&subscription(), &Vec::from_iter(ids.iter().map(String::as_str))).await;
    let application = Application::new(database);
    let broken = start(application.consumer(database.connect(4), without_record).lanes(4), &broker).await;
    sleep(SECOND * 600).await;
    assert!(pause_reason(store).await.unwrap().contains("committed no inbox record"));
    assert_eq!(dead_letter_ids(store, FailureClass::Unverified).await, ids[..4]);
    broken.until(async {}).await.unwrap();

    let _repaired = start(application.consumer(database.connect(4), correct), &broker).await;
    assert!(store.consumer_control().resume(&subscription().consumer).await.unwrap());
    sleep(SECOND * 600).await;
    assert_eq!(application.calls(), ids);
    assert_eq!((lag(&broker).await, pause_reason(store).await), (0, None));
}

async fn several_missing_records_among_successes_pause_nothing(database: &Database, store: &ModelStore) {
    let bad = ["bad-1", "bad-2", "bad-3", "bad-4", "bad-5"];
    let broker = broker_with(&subscription(), &bad).await;
    let application = Application::new(database);
    let _running = start(application.consumer(database.connect(4), rolls_back_bad_ones), &broker).await;
    sleep(SECOND).await;
    publish(&*broker, &["good"]).await;
    sleep(SECOND * 600).await;
    assert_eq!(dead_letter_ids(store, FailureClass::Unverified).await, bad);
    assert_eq!((lag(&broker).await, pause_reason(store).await), (0, None));
}

async fn graceful_shutdown_stores_the_dead_letter_first(database: &Database, store: &ModelStore) {
    let broker = broker_with(&subscription(), &["a"]).await;
    let application = Application::new(database);
    let running = start(application.consumer(database.connect(4), without_record), &broker).await;
    running.until(sleep(SECOND)).await.unwrap();
    assert_eq!(dead_letter_ids(store, FailureClass::Unverified).await, ["a"]);
    assert_eq!(lag(&broker).await, 0);
}

async fn commits_alone(application: Application, id: String) -> Result<(), Failure> {
    application.commit(&id).await;
    sleep(SECOND * 10).await;
    Err(match id.as_str() {
        "422" => Failure::poison("422"),
        "429" => Failure::transient("429").with_source(Throttled::default()),
        _ => Failure::transient("500"),
    })
}

async fn error_with_a_record_is_a_dead_letter(database: &Database, store: &ModelStore) {
    let broker = broker_with(&subscription(), &["422", "429", "500"]).await;
    let application = Application::new(database);
    let running = start(application.consumer(database.connect(4), commits_alone), &broker).await;
    // The responses arrive during the shutdown.
    running.until(sleep(SECOND)).await.unwrap();
    let _running = start(application.consumer(database.connect(4), correct), &broker).await;
    publish(&*broker, &["500", "good"]).await;
    sleep(SECOND * 3000).await;
    assert_eq!(application.calls(), ["422", "429", "500", "good"]);
    let found = dead_letters(store).await;
    assert_eq!(found.len(), 3);
    assert!(found.iter().all(|(.., error)| error.contains("possibly without the work")), "{found:?}");
}

async fn error_with_a_record_is_a_dead_letter_although_a_copy_was_acknowledged(
    database: &Database,
    store: &ModelStore,
) {
    let memory = aftercommit_memory::MemoryBroker::with_settings(crate::settings());
    let broker: Arc<dyn Broker> = Arc::new(memory.clone());
    broker.declare(&subscription()).await.unwrap();
    publish(&*broker, &["500"]).await;
    let application = Application::new(database);
    let _first = start(application.consumer(database.connect(4), commits_alone), &broker).await;
    sleep(SECOND).await;
    let _second = start(application.consumer(database.connect(4), commits_alone), &broker).await;
    memory.cut_connections();
    sleep(SECOND * 60).await;
    assert_eq!((application.calls().len(), lag(&broker).await), (1, 0));
    assert_eq!(dead_letters(store).await.len(), 1);
}
