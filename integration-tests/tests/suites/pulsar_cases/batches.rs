//! Batched entries from other clients. The broker only receives acknowledgements of whole entries.

use std::sync::Arc;

use aftercommit_integration_tests::member::{Business, Step, Tune, database, end, forget, outcomes};
use aftercommit_integration_tests::until::{PATIENCE, until};
use tokio::sync::Semaphore;

use super::Done;
use super::foreign::{self, message, named, send, send_batches, send_chunks};
use super::place::{Place, ids, start, start_killable};

trials! { "batches":
    a_crash_after_the_first_commit_of_10_loses_none_of_the_others,
    a_crash_after_the_first_commit_of_100_loses_none_of_the_others,
    a_crash_after_the_first_commit_of_1000_loses_none_of_the_others,
    a_message_in_chunks_is_left_and_the_others_flow,
}

const ONE_BY_ONE: Tune = |consumer| consumer.lanes(1).max_batch(1);

async fn a_crash_after_the_first_commit_of_10_loses_none_of_the_others() -> Done {
    crash(10, "ZLib").await
}

async fn a_crash_after_the_first_commit_of_100_loses_none_of_the_others() -> Done {
    crash(100, "LZ4").await
}

async fn a_crash_after_the_first_commit_of_1000_loses_none_of_the_others() -> Done {
    crash(1000, "ZSTD").await
}

async fn crash(size: usize, compression: &str) -> Done {
    let (place, database) = (Arc::new(Place::new(None).await?), database().await?);
    let all = ids(0..size);
    let messages: Vec<_> = all.iter().map(|id| named(id)).collect();
    foreign::does(&place, vec![send_batches(&place.topic, size, compression, &messages)]).await?;
    place.until_entries(1).await;
    let permits = Arc::new(Semaphore::new(0));
    let first =
        Business::new(move |id| if id == "m0000" { Step::Apply } else { Step::Wait(Arc::clone(&permits)) });
    let member = start_killable(&place, |config| config, &database, &first, ONE_BY_ONE).await?;
    database.has_one_effect_each(&all[..1], PATIENCE).await;
    // Kill it while it handles the second message.
    until("the second is at work", PATIENCE, || async {
        if first.count() == 2 { Ok(()) } else { Err(format!("{} calls", first.count())) }
    })
    .await;
    member.kill();
    place.until_entries(1).await;
    let second = Business::new(|_| Step::Apply);
    let member = start(&place, place.config(), &database, &second, |consumer| consumer).await?;
    // Slow: the others were held by a crashed process, so each now runs in its own transaction.
    database.has_one_effect_each(&all, PATIENCE * 2).await;
    place.until_no_backlog().await;
    end(member).await?;
    assert_eq!(second.count(), size - 1, "the one that was committed is not handled again");
    assert_eq!(outcomes(place.consumer(), "duplicate"), 1);
    forget(database).await;
    Ok(())
}

/// The client library does not reassemble chunks. They must be neither delivered nor acknowledged.
async fn a_message_in_chunks_is_left_and_the_others_flow() -> Done {
    let (place, database) = (Place::new(None).await?, database().await?);
    let before = ids(0..5).iter().map(|id| named(id)).collect::<Vec<_>>();
    let after = ids(5..10).iter().map(|id| named(id)).collect::<Vec<_>>();
    let large: Vec<u8> = (0..6_000_000_u32).map(|at| at.to_le_bytes()[at as usize % 4]).collect();
    let large = [message(&large, &serde_json::json!({"messageId": "large"}))];
    let topic = &place.topic;
    let steps = vec![send(topic, &before), send_chunks(topic, &large), send(topic, &after)];
    foreign::does(&place, steps).await?;
    place.until_entries(12).await;
    let business = Business::new(|_| Step::Apply);
    let member = start(&place, place.config(), &database, &business, |consumer| consumer).await?;
    database.has_one_effect_each(&ids(0..10), PATIENCE).await;
    place.until_entries(2).await;
    end(member).await?;
    place.until_entries(2).await;
    assert_eq!(business.count(), 10);
    assert_eq!(outcomes(place.consumer(), "parked"), 0);
    forget(database).await;
    Ok(())
}
