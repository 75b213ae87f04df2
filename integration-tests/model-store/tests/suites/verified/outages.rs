//! An application that keeps the rule needs no operator after an outage, or a wrong deployment.

use std::sync::atomic::{AtomicBool, Ordering};

use aftercommit_inbox::driver::lease::{Refused, Unreachable};

use super::*;

trials!(
    record_decides_after_a_restart_of_the_database,
    single_refusals_are_dead_letters_without_a_retry,
    series_of_refusals_runs_again_in_order_after_the_repair,
    series_that_instances_share_runs_again_after_the_repair,
    series_across_a_restart_runs_again_after_the_repair,
    refusal_that_arrives_after_the_repair_is_retried,
    refusal_after_an_outage_does_not_stop_a_source_without_keys,
    refusals_that_continue_after_a_success_are_dead_letters,
    instance_whose_application_is_down_leaves_its_source_and_returns,
);

async fn record_decides_after_a_restart_of_the_database(database: &Database, store: &ModelStore) {
    let broker = broker_with(&subscription(), &["refused", "unconfirmed", "undone"]).await;
    let application = Application::new(database);
    let has_restarted = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_restarted);
    let respond = move |application: Application, id: String| {
        let has_restarted = flag.load(Ordering::SeqCst);
        async move {
            if has_restarted {
                return correct(application, id).await;
            }
            if id != "refused" {
                application.commit(&id).await;
            }
            sleep(SECOND * 2).await;
            if id == "undone" { Ok(()) } else { Err(Refused::failure("400".to_owned())) }
        }
    };
    let running = start(application.consumer(database.connect(4), respond), &broker).await;
    sleep(SECOND).await;
    application.undo_commit("undone").await;
    database.set_available(false);
    has_restarted.store(true, Ordering::SeqCst);
    sleep(SECOND * 2).await;
    database.set_available(true);
    sleep(SECOND * 60).await;
    assert_eq!(application.calls(), ["refused", "refused", "unconfirmed", "undone", "undone"]);
    assert_eq!(applied_and_duplicates(&running), [3, 0]);
    assert_eq!((database.stored_messages().len(), pause_reason(store).await), (0, None));
}

async fn refuses_bad_ones(application: Application, id: String) -> Result<(), Failure> {
    if id.starts_with("bad") {
        Err(Refused::failure("422".to_owned()))
    } else {
        correct(application, id).await
    }
}

async fn single_refusals_are_dead_letters_without_a_retry(database: &Database, store: &ModelStore) {
    let broker = broker_with(&subscription(), &[]).await;
    let application = Application::new(database);
    let running = start(application.consumer(database.connect(4), refuses_bad_ones), &broker).await;
    for number in 0..8 {
        for id in [format!("bad-{number}"), format!("good-{number}")] {
            publish(&*broker, &[&id]).await;
            sleep(SECOND * 30).await;
            assert!(running.health().is_ready());
        }
    }
    assert_eq!(
        (application.calls().len(), dead_letter_ids(store, FailureClass::Poison).await.len()),
        (16, 8)
    );
}

fn refused_until(
    is_repaired: &Arc<AtomicBool>,
    application: &Application,
    database: &Database,
) -> Consumer<ModelStore> {
    let flag = Arc::clone(is_repaired);
    application.consumer(database.connect(4), move |application, id| {
        let is_repaired = flag.load(Ordering::SeqCst);
        async move {
            if is_repaired { correct(application, id).await } else { Err(Refused::failure("400".to_owned())) }
        }
    })
}

async fn series_of_refusals_runs_again_in_order_after_the_repair(database: &Database, _: &ModelStore) {
    let broker = broker_with(&subscription(), &[]).await;
    let ids = Vec::from_iter((10..40).map(|number| format!("{}-{number}", number % 2)));
    let messages = ids.iter().map(|id| Message::new("").with_id(id).with_key(id[..1].to_owned()));
    publish_messages(&*broker, messages.collect()).await;
    let application = Application::new(database);
    let is_repaired = Arc::new(AtomicBool::new(false));
    let running = start(refused_until(&is_repaired, &application, database), &broker).await;
    sleep(SECOND * 300).await;
    assert_eq!(running.health().not_ready()[0].part, "circuit breaker");
    application.calls.lock().unwrap().clear();
    is_repaired.store(true, Ordering::SeqCst);
    sleep(SECOND * 20).await;
    assert_eq!((database.stored_messages(), running.health().is_ready()), (Vec::new(), true));
    for key in ["0", "1"] {
        let of_key = |ids: Vec<String>| Vec::from_iter(ids.into_iter().filter(|id| id.starts_with(key)));
        assert_eq!(of_key(application.calls_in_order()), of_key(ids.clone()));
    }
}

async fn series_that_instances_share_runs_again_after_the_repair(database: &Database, _: &ModelStore) {
    let broker = broker_with(&subscription(), &[]).await;
    let application = Application::new(database);
    let is_repaired = Arc::new(AtomicBool::new(false));
    let mut instances = Vec::new();
    for _ in 0..3 {
        instances.push(start(refused_until(&is_repaired, &application, database), &broker).await);
    }
    for id in ["a", "b", "c", "d", "e", "f"] {
        publish(&*broker, &[id]).await;
        sleep(SECOND * 30).await;
    }
    assert!(instances.iter().any(|it| !it.health().is_ready()));
    is_repaired.store(true, Ordering::SeqCst);
    sleep(SECOND * 20).await;
    let applied: u64 = instances.iter().map(|it| applied_and_duplicates(it)[0]).sum();
    assert_eq!((applied, database.stored_messages()), (6, Vec::new()));
}

async fn series_across_a_restart_runs_again_after_the_repair(database: &Database, store: &ModelStore) {
    let broker = broker_with(&subscription(), &["a", "b", "c"]).await;
    let application = Application::new(database);
    let is_repaired = Arc::new(AtomicBool::new(false));
    let first = start(refused_until(&is_repaired, &application, database), &broker).await;
    first.until(sleep(SECOND * 60)).await.unwrap();
    assert_eq!(application.calls(), ["a", "b", "c"]);
    assert_eq!(dead_letter_ids(store, FailureClass::Poison).await, ["a", "b", "c"]);

    publish(&*broker, &["d", "e"]).await;
    let second = start(refused_until(&is_repaired, &application, database), &broker).await;
    sleep(SECOND * 60).await;
    is_repaired.store(true, Ordering::SeqCst);
    sleep(SECOND * 20).await;
    assert_eq!((applied_and_duplicates(&second), database.stored_messages()), ([5, 0], Vec::new()));
}

async fn refusal_that_arrives_after_the_repair_is_retried(database: &Database, _: &ModelStore) {
    let broker = broker_with(&subscription(), &["a", "b", "c", "d", "e"]).await;
    let application = Application::new(database);
    let is_repaired = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_repaired);
    let respond = move |application, id: String| {
        let is_repaired = flag.load(Ordering::SeqCst);
        async move {
            if is_repaired {
                return correct(application, id).await;
            }
            if id == "slow" {
                sleep(SECOND * 20).await;
            }
            Err(Refused::failure("400".to_owned()))
        }
    };
    let running = start(application.consumer(database.connect(4), respond), &broker).await;
    sleep(SECOND * 60).await;
    publish(&*broker, &["slow"]).await;
    sleep(SECOND).await;
    is_repaired.store(true, Ordering::SeqCst);
    sleep(SECOND * 60).await;
    assert_eq!((applied_and_duplicates(&running), database.stored_messages()), ([6, 0], Vec::new()));
}

async fn refusal_after_an_outage_does_not_stop_a_source_without_keys(
    database: &Database,
    store: &ModelStore,
) {
    let broker = broker_with(&subscription(), &["bad", "good"]).await;
    let application = Application::new(database);
    let ends_at = Instant::now() + SECOND * 60;
    let respond = move |application, id| async move {
        if Instant::now() < ends_at {
            return Err(Failure::transient("503"));
        }
        refuses_bad_ones(application, id).await
    };
    let running = start(application.consumer(database.connect(4), respond).ordered_keyless(), &broker).await;
    sleep(SECOND * 59).await;
    assert_eq!(
        (running.health().is_ready(), application.calls().contains(&"good".to_owned())),
        (false, false)
    );
    sleep(SECOND * 20).await;
    assert_eq!(dead_letter_ids(store, FailureClass::Poison).await, ["bad"]);
    assert_eq!((applied_and_duplicates(&running), running.health().is_ready()), ([1, 0], true));
}

async fn refusals_that_continue_after_a_success_are_dead_letters(database: &Database, store: &ModelStore) {
    let bad = ["bad-1", "bad-2", "bad-3", "bad-4", "bad-5", "bad-6", "bad-7"];
    let broker = broker_with(&subscription(), &bad).await;
    let application = Application::new(database);
    let running = start(application.consumer(database.connect(4), refuses_bad_ones), &broker).await;
    sleep(SECOND * 60).await;
    assert_eq!(dead_letters(store).await, []);
    publish(&*broker, &["good"]).await;
    sleep(SECOND * 60).await;
    assert_eq!(dead_letter_ids(store, FailureClass::Poison).await, bad);
    assert!(running.health().is_ready());
}

async fn instance_whose_application_is_down_leaves_its_source_and_returns(
    database: &Database,
    _: &ModelStore,
) {
    let broker = broker_with(&subscription(), &["a", "b"]).await;
    let application = Application::new(database);
    let is_up = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_up);
    let respond = move |application, id| {
        let flag = Arc::clone(&flag);
        async move {
            if flag.load(Ordering::SeqCst) {
                return correct(application, id).await;
            }
            Err(Unreachable::failure("refused".to_owned(), move || {
                let result = if flag.load(Ordering::SeqCst) {
                    Ok(())
                } else {
                    Err(Failure::infrastructure("refused"))
                };
                Box::pin(std::future::ready(result))
            }))
        }
    };
    let down = start(application.consumer(database.connect(4), respond), &broker).await;
    sleep(SECOND).await;
    let healthy = start(application.consumer(database.connect(4), correct), &broker).await;
    for _ in 0..100 {
        sleep(SECOND / 10).await;
        assert_eq!(down.health().not_ready()[0].part, "handler");
    }
    assert_eq!(applied_and_duplicates(&healthy), [2, 0]);
    healthy.until(async {}).await.unwrap();

    publish(&*broker, &["c"]).await;
    sleep(SECOND * 300).await;
    assert!(down.health().is_alive() && !down.health().is_ready() && !down.health().is_paused());
    is_up.store(true, Ordering::SeqCst);
    sleep(SECOND * 3).await;
    assert_eq!((applied_and_duplicates(&down), down.health().is_ready()), ([1, 0], true));
}
