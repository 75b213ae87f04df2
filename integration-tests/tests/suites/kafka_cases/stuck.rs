//! The coordinator moves or restarts, or the connection drops, while a member fetches the committed offsets of new
//! partitions. librdkafka does not retry, and would never read those partitions.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use aftercommit_integration_tests::until::{PATIENCE, until_true};
use aftercommit_kafka::Assignor;

use super::Done;
use super::between::{Between, Fate, Kind, Meddler};
use super::place::{Place, ack, at, ids, take};

trials! { "stuck":
    a_place_that_is_asked_for_in_vain_is_asked_for_again_by_range,
    a_place_that_is_asked_for_in_vain_is_asked_for_again_cooperatively,
    a_place_whose_answer_is_lost_while_the_group_changes_is_asked_for_again_by_range,
    a_place_whose_answer_is_lost_while_the_group_changes_is_asked_for_again_cooperatively,
}

async fn a_place_that_is_asked_for_in_vain_is_asked_for_again_by_range() -> Done {
    is_asked_for_again(Assignor::Range).await
}

async fn a_place_that_is_asked_for_in_vain_is_asked_for_again_cooperatively() -> Done {
    is_asked_for_again(Assignor::CooperativeSticky).await
}

async fn a_place_whose_answer_is_lost_while_the_group_changes_is_asked_for_again_by_range() -> Done {
    is_asked_for_again_after_a_loss(Assignor::Range).await
}

async fn a_place_whose_answer_is_lost_while_the_group_changes_is_asked_for_again_cooperatively() -> Done {
    is_asked_for_again_after_a_loss(Assignor::CooperativeSticky).await
}

async fn is_asked_for_again(assignor: Assignor) -> Done {
    let place = Place::new(2).await?;
    let vain = Vain::with(Trouble::NotCoordinator);
    let between = Between::stand_in(place.server.door()?, vain.clone()).await?;
    place.send(0, ids(0..5)).await?;
    place.send(1, ids(5..10)).await?;
    let mut source = place.source(at(&between.bootstrap()).with_assignor(assignor)).await?;
    for delivery in take(&mut source, 10).await? {
        ack(delivery).await?;
    }
    assert!(vain.asked.load(Ordering::SeqCst) > REFUSED, "it was asked again");
    place.until_no_lag().await;
    source.close().await?;
    Ok(())
}

async fn is_asked_for_again_after_a_loss(assignor: Assignor) -> Done {
    let place = Place::new(2).await?;
    let vain = Vain::with(Trouble::Silence);
    let between = Between::stand_in(place.server.door()?, vain.clone()).await?;
    place.send(0, ids(0..5)).await?;
    place.send(1, ids(5..10)).await?;
    let mut source = place.source(at(&between.bootstrap()).with_assignor(assignor)).await?;
    until_true("the place is asked for", PATIENCE, || vain.asked.load(Ordering::SeqCst) > 0).await;
    let topic = place.topic.clone();
    place.server.operate(move |operator| operator.add_partitions(&topic, 3)).await?;
    place.until_assigned(3).await;
    between.cut.cancel();
    place.send(2, ids(10..15)).await?;
    for delivery in take(&mut source, 15).await? {
        ack(delivery).await?;
    }
    place.until_no_lag().await;
    source.close().await?;
    Ok(())
}

/// Disrupts offset fetch requests.
struct Vain {
    trouble: Trouble,
    asked: AtomicUsize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Trouble {
    /// The first requests get a forged `NOT_COORDINATOR` response.
    NotCoordinator,
    /// All requests are dropped.
    Silence,
}

const REFUSED: usize = 2;

impl Vain {
    fn with(trouble: Trouble) -> Arc<Self> {
        Arc::new(Self { trouble, asked: AtomicUsize::new(0) })
    }
}

impl Meddler for Vain {
    fn request(&self, kind: Kind, request: &[u8]) -> Fate {
        if kind.key != Kind::OFFSET_FETCH {
            return Fate::Passed;
        }
        let before = self.asked.fetch_add(1, Ordering::SeqCst);
        match self.trouble {
            Trouble::NotCoordinator if before < REFUSED => Fate::Answered(not_coordinator(kind, request)),
            Trouble::NotCoordinator => Fate::Passed,
            Trouble::Silence => Fate::Swallowed,
        }
    }
}

/// A `NOT_COORDINATOR` response to an offset fetch of version 6 or later.
fn not_coordinator(kind: Kind, request: &[u8]) -> Vec<u8> {
    let (version, correlation) = (kind.version, &request[4..8]);
    assert!(version >= 6, "version {version} has another answer");
    // No tags, and not throttled.
    let mut answer = [correlation, &[0], &[0; 4]].concat();
    if version >= 8 {
        // One group of an empty name.
        answer.extend([2, 1]);
    }
    // No topics; not the coordinator; no tags.
    answer.extend([1, 0, 16, 0]);
    if version >= 8 {
        answer.push(0);
    }
    answer
}
