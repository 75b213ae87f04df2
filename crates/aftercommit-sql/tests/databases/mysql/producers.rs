//! Producers at REPEATABLE READ, beside relays.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use aftercommit_core::{Destination, Fault, Message};
use aftercommit_outbox::driver::{ClaimRequest, Token};
use aftercommit_outbox::{Cancellation, Event, Orders, OutboxStore as _};
use aftercommit_sql::MySqlOutbox;
use tokio::task::JoinSet;

use super::{LOCK_SECOND_PARENT, deadlock, migrated, run};
use crate::database::HOUR;
use crate::producer_store::{event, publish_ids};
use crate::sandbox::mysql::Sandbox;

on_both_servers!(
    sixteen_producers_and_two_relays_do_not_deadlock,
    event_is_refused_after_the_server_has_ended_the_transaction,
    cancellation_does_not_depend_on_the_snapshot,
);

const ROUNDS: usize = 40;

/// Each transaction appends two events, schedules one that is due, and replaces one that may not exist.
async fn produce(outbox: MySqlOutbox, producer: usize) {
    let event = |kind: &str, round: usize| {
        let mut message = Message::new("{}").with_id(format!("{kind}{producer}/{round}"));
        message.aggregate_id = Some(format!("{kind}{producer}"));
        Event::new(Destination::new("orders"), message).unwrap()
    };
    for round in 1..=ROUNDS {
        let mut tx = outbox.pool().begin().await.unwrap();
        let sequenced = event("sequenced", round).with_sequence(round.try_into().unwrap()).unwrap();
        outbox.append(&mut tx, &[sequenced, event("plain", round)]).await.unwrap();
        outbox.schedule(&mut tx, &[event("due", round)], SystemTime::UNIX_EPOCH).await.unwrap();
        let reminder = event("reminder", round / 2);
        let expected =
            if round % 2 == 1 && round > 1 { Cancellation::Cancelled } else { Cancellation::NotFound };
        assert_eq!(outbox.cancel(&mut tx, reminder.id().as_str()).await.unwrap(), expected);
        outbox.schedule(&mut tx, &[reminder], SystemTime::now() + HOUR).await.unwrap();
        tx.commit().await.unwrap();
    }
}

async fn sixteen_producers_and_two_relays_do_not_deadlock(sandbox: &Sandbox) {
    let store = migrated(sandbox).await;
    let producers = JoinSet::from_iter((0..16).map(|producer| produce(store.outbox(), producer)));
    let published = Mutex::new(HashMap::<String, Vec<usize>>::new());
    let relay = async |number| {
        let outbox = store.outbox();
        while published.lock().unwrap().values().map(Vec::len).sum::<usize>() < 16 * 3 * ROUNDS {
            let token = Token::new(number, rand::random());
            let orders = Orders::default();
            let claimed = outbox.claim(&token, HOUR, &ClaimRequest::new(50, &orders)).await.unwrap();
            let ids = Vec::from_iter(claimed.iter().map(|event| event.id.as_str()));
            for (aggregate, round) in ids.iter().filter_map(|id| id.split_once('/')) {
                published
                    .lock()
                    .unwrap()
                    .entry(aggregate.to_owned())
                    .or_default()
                    .push(round.parse().unwrap());
            }
            assert_eq!(outbox.complete(&token, &ids).await.unwrap(), ids.len());
            outbox.prune(Duration::ZERO, 100).await.unwrap();
        }
    };
    let all = async { tokio::join!(producers.join_all(), relay("a"), relay("b")) };
    tokio::time::timeout(Duration::from_mins(2), all).await.unwrap();
    for (aggregate, rounds) in published.into_inner().unwrap() {
        assert_eq!(rounds, Vec::from_iter(1..=ROUNDS), "{aggregate}");
    }
}

async fn event_is_refused_after_the_server_has_ended_the_transaction(sandbox: &Sandbox) {
    let outbox = migrated(sandbox).await.outbox();
    for by_deadlock in [true, false] {
        let mut tx = outbox.pool().begin().await.unwrap();
        if by_deadlock {
            assert_eq!(deadlock(sandbox, &mut tx, LOCK_SECOND_PARENT).await, Err(1213));
        } else {
            run(&mut tx, "TRUNCATE effects").await.unwrap();
        }
        assert_eq!(outbox.append(&mut tx, &[event("a")]).await.unwrap_err().fault(), Fault::Refused);
        assert_eq!(
            outbox.schedule(&mut tx, &[event("b")], SystemTime::UNIX_EPOCH).await.unwrap_err().fault(),
            Fault::Refused
        );
        tx.commit().await.unwrap();
    }
    assert_eq!(publish_ids(&outbox, 9).await, [""; 0]);
}

async fn cancellation_does_not_depend_on_the_snapshot(sandbox: &Sandbox) {
    let outbox = migrated(sandbox).await.outbox();
    let schedule = async |id, time| {
        let mut tx = outbox.pool().begin().await.unwrap();
        outbox.schedule(&mut tx, &[event(id)], time).await.unwrap();
        tx.commit().await.unwrap();
    };
    schedule("moved since", SystemTime::UNIX_EPOCH).await;
    let mut tx = outbox.pool().begin().await.unwrap();
    run(&mut tx, "SELECT * FROM effects").await.unwrap();
    schedule("scheduled since", SystemTime::now() + HOUR).await;
    assert_eq!(publish_ids(&outbox, 9).await, ["moved since"]);
    assert_eq!(outbox.cancel(&mut tx, "scheduled since").await.unwrap(), Cancellation::Cancelled);
    assert_eq!(outbox.cancel(&mut tx, "moved since").await.unwrap(), Cancellation::TooLate);
    assert_eq!(outbox.cancel(&mut tx, "unknown").await.unwrap(), Cancellation::NotFound);
    tx.commit().await.unwrap();
    let left: i64 =
        sqlx::query_scalar("SELECT count(*) FROM outbox_scheduled").fetch_one(outbox.pool()).await.unwrap();
    assert_eq!(left, 0);
}
