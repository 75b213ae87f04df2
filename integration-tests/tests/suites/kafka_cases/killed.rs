//! H23: the process is killed while an earlier message is unsettled and later ones are applied.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_core::BoxError;
use aftercommit_integration_tests::database::Database;
use aftercommit_integration_tests::member::{Business, Step, Tune, database, end, forget, outcomes};
use aftercommit_integration_tests::until::{PATIENCE, until, until_true};
use tokio::sync::Semaphore;

use super::Done;
use super::between::{Between, Fate, Kind, Meddler};
use super::foreign;
use super::place::{Place, at, ids, start, start_killable};

trials! { "h23":
    the_committed_offset_stays_behind_a_slow_message,
    the_committed_offset_stays_behind_an_unconfirmed_dead_letter,
    the_committed_offset_stays_behind_an_unconfirmed_copy_for_a_tier,
}

const LANES: Tune = |consumer| consumer.lanes(4).max_batch(1);

/// Waits until all but the sixth message are applied, checking the committed offset throughout.
async fn others_are_applied(place: &Place, database: &Database) -> Done {
    until("all others are applied", PATIENCE, || async {
        let committed = place.committed().await.map_err(|error| error.to_string())?;
        assert!(committed.values().all(|committed| *committed <= 5), "committed {committed:?}");
        match database.effects().await.len() {
            19 => Ok(()),
            found => Err(format!("{found} are")),
        }
    })
    .await;
    // Commits advance up to the unsettled message and no further.
    until("the offset is at the open message", PATIENCE, || async {
        match place.committed().await.map_err(|error| error.to_string())?.get(&0) {
            Some(5) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    Ok(())
}

async fn dead(place: &Place) -> Result<(), BoxError> {
    until("the group is empty", PATIENCE, || async {
        let group = place.group();
        let group = place.server.operate(move |operator| operator.group(&group)).await;
        match group.map_err(|error| error.to_string())? {
            Some(group) if !group.members.is_empty() => Err(format!("{group:?}")),
            _ => Ok(()),
        }
    })
    .await;
    assert_eq!(place.committed().await?[&0], 5);
    Ok(())
}

async fn the_committed_offset_stays_behind_a_slow_message() -> Done {
    let (place, database) = (Arc::new(Place::new(1).await?), database().await?);
    let permits = Arc::new(Semaphore::new(0));
    let first =
        Business::new(move |id| if id == "m005" { Step::Wait(Arc::clone(&permits)) } else { Step::Apply });
    place.send(0, ids(0..20)).await?;
    let member = start_killable(&place, |config| config, &database, &first, LANES).await?;
    others_are_applied(&place, &database).await?;
    member.kill();
    dead(&place).await?;
    let second = Business::new(|_| Step::Apply);
    let member = start(&place, place.config(), &database, &second, LANES).await?;
    database.has_one_effect_each(&ids(0..20), PATIENCE).await;
    place.until_no_lag().await;
    end(member).await?;
    assert_eq!(second.seen().len(), 1, "only the open one runs again");
    assert_eq!(second.calls("m005"), 1);
    assert_eq!(outcomes(&place.consumer(), "duplicate"), 14);
    forget(database).await;
    Ok(())
}

async fn the_committed_offset_stays_behind_an_unconfirmed_dead_letter() -> Done {
    stays_behind_its_copy(Place::new(1).await?, || Step::Poison).await
}

async fn the_committed_offset_stays_behind_an_unconfirmed_copy_for_a_tier() -> Done {
    let place = Place::new(1).await?.with_tiers(&[Duration::from_millis(300)]).await?;
    stays_behind_its_copy(place, || Step::Fail).await
}

/// Drops produce requests, and all requests once the member is dead.
#[derive(Default)]
struct Unheard {
    published: AtomicUsize,
    is_dead: AtomicBool,
}

impl Meddler for Unheard {
    fn request(&self, kind: Kind, _: &[u8]) -> Fate {
        if kind.key == Kind::PRODUCE {
            self.published.fetch_add(1, Ordering::SeqCst);
            return Fate::Swallowed;
        }
        if self.is_dead.load(Ordering::SeqCst) { Fate::Swallowed } else { Fate::Passed }
    }
}

async fn stays_behind_its_copy(place: Place, fails: fn() -> Step) -> Done {
    let (place, database) = (Arc::new(place), database().await?);
    let business = Business::new(move |id| if id == "m005" { fails() } else { Step::Apply });
    place.send(0, ids(0..20)).await?;
    let unheard = Arc::<Unheard>::default();
    let between = Between::stand_in(place.server.door()?, unheard.clone()).await?;
    let config = at(&between.bootstrap()).with_publish_deadline(Duration::from_secs(2))?;
    let member = start_killable(&place, |_| config, &database, &business, LANES).await?;
    until_true("a copy is on its way", PATIENCE, || unheard.published.load(Ordering::SeqCst) > 0).await;
    others_are_applied(&place, &database).await?;
    unheard.is_dead.store(true, Ordering::SeqCst);
    member.kill();
    dead(&place).await?;
    let member = start(&place, place.config(), &database, &business, LANES).await?;
    let others: Vec<_> = ids(0..20).into_iter().filter(|id| id != "m005").collect();
    until_true("the letter is parked", PATIENCE, || outcomes(&place.consumer(), "parked") > 0).await;
    place.until_no_lag().await;
    database.has_one_effect_each(&others, PATIENCE).await;
    end(member).await?;
    assert_eq!(outcomes(&place.consumer(), "duplicate"), 14);
    let letters = foreign::does(&place, vec![foreign::read(&place.letters())]).await?;
    let values: Vec<_> = letters[0].iter().map(|letter| letter["value"].as_str().unwrap()).collect();
    assert!(!values.is_empty() && values.iter().all(|value| *value == "m005"), "letters: {values:?}");
    forget(database).await;
    Ok(())
}
