//! The process is killed while an earlier message is unsettled and later ones are applied.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_core::BoxError;
use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::test_consumer::{Step, TestHandler, Tune, database, outcomes, shut_down};
use aftercommit_end_to_end::until::{TIMEOUT, until, until_eq, until_true};
use tokio::sync::Semaphore;

use super::fixture::{Setup, config_at, ids, start, start_killable};
use super::protocol_proxy::{Action, Interceptor, KafkaProxy, Kind};
use super::python_client;
use crate::support::TestResult;

trials! { "killed":
    committed_offset_stays_behind_a_slow_message,
    committed_offset_stays_behind_an_unconfirmed_dead_letter,
    committed_offset_stays_behind_an_unconfirmed_retry_copy,
}

const LANES: Tune = |consumer| consumer.lanes(4).max_batch(1);

/// Waits until all but the sixth message are applied, checking the committed offset throughout.
async fn others_are_applied(setup: &Setup, database: &Database) -> TestResult {
    until("all others are applied", TIMEOUT, || async {
        let committed = setup.committed().await.map_err(|error| error.to_string())?;
        assert!(committed.values().all(|committed| *committed <= 5), "committed {committed:?}");
        match database.effects().await.len() {
            19 => Ok(()),
            found => Err(format!("{found} applied")),
        }
    })
    .await;
    // Commits advance up to the unsettled message and no further.
    until_eq("the offset reaches the unsettled message", TIMEOUT, || setup.first_committed(), Ok(Some(5)))
        .await;
    Ok(())
}

async fn wait_for_empty_group(setup: &Setup) -> Result<(), BoxError> {
    until("the group is empty", TIMEOUT, || async {
        match setup.describe_group().await? {
            Some(group) if !group.members.is_empty() => Err(format!("{group:?}")),
            _ => Ok(()),
        }
    })
    .await;
    assert_eq!(setup.committed().await?[&0], 5);
    Ok(())
}

async fn committed_offset_stays_behind_a_slow_message() -> TestResult {
    let (setup, database) = (Arc::new(Setup::new(1).await?), database().await?);
    let permits = Arc::new(Semaphore::new(0));
    let first =
        TestHandler::new(move |id| if id == "m005" { Step::Wait(Arc::clone(&permits)) } else { Step::Apply });
    setup.send(0, ids(0..20)).await?;
    let member = start_killable(&setup, |config| config, &database, &first, LANES).await?;
    others_are_applied(&setup, &database).await?;
    member.kill();
    wait_for_empty_group(&setup).await?;
    let second = TestHandler::new(|_| Step::Apply);
    let member = start(&setup, setup.config(), &database, &second, LANES).await?;
    database.expect_one_effect_each(&ids(0..20), TIMEOUT).await;
    setup.until_no_lag().await;
    shut_down(member).await?;
    assert_eq!(second.seen().len(), 1, "only the unsettled message may be handled again");
    assert_eq!(second.calls("m005"), 1);
    assert_eq!(outcomes(&setup.consumer(), "duplicate"), 14);
    database.drop_schema().await;
    Ok(())
}

async fn committed_offset_stays_behind_an_unconfirmed_dead_letter() -> TestResult {
    stays_behind_its_copy(Setup::new(1).await?, || Step::Poison).await
}

async fn committed_offset_stays_behind_an_unconfirmed_retry_copy() -> TestResult {
    let setup = Setup::new(1).await?.with_tiers(&[Duration::from_millis(300)]).await?;
    stays_behind_its_copy(setup, || Step::Fail).await
}

/// Drops produce requests, and all requests once the member is dead.
#[derive(Default)]
struct DropProduce {
    published: AtomicUsize,
    is_dead: AtomicBool,
}

impl Interceptor for DropProduce {
    fn request(&self, kind: Kind, _: &[u8]) -> Action {
        if kind.key == Kind::PRODUCE {
            self.published.fetch_add(1, Ordering::SeqCst);
            return Action::Discard;
        }
        if self.is_dead.load(Ordering::SeqCst) { Action::Discard } else { Action::Forward }
    }
}

async fn stays_behind_its_copy(setup: Setup, fails: fn() -> Step) -> TestResult {
    let (setup, database) = (Arc::new(setup), database().await?);
    let handler = TestHandler::new(move |id| if id == "m005" { fails() } else { Step::Apply });
    setup.send(0, ids(0..20)).await?;
    let dropper = Arc::<DropProduce>::default();
    let proxy = KafkaProxy::start(setup.server.listener()?, dropper.clone()).await?;
    let config = config_at(&proxy.bootstrap()).with_publish_deadline(Duration::from_secs(2))?;
    let member = start_killable(&setup, |_| config, &database, &handler, LANES).await?;
    until_true("a copy is in flight", TIMEOUT, || dropper.published.load(Ordering::SeqCst) > 0).await;
    others_are_applied(&setup, &database).await?;
    dropper.is_dead.store(true, Ordering::SeqCst);
    member.kill();
    wait_for_empty_group(&setup).await?;
    let member = start(&setup, setup.config(), &database, &handler, LANES).await?;
    let others: Vec<_> = ids(0..20).into_iter().filter(|id| id != "m005").collect();
    until_true("it is dead-lettered", TIMEOUT, || outcomes(&setup.consumer(), "parked") > 0).await;
    setup.until_no_lag().await;
    database.expect_one_effect_each(&others, TIMEOUT).await;
    shut_down(member).await?;
    assert_eq!(outcomes(&setup.consumer(), "duplicate"), 14);
    let dead_letters = python_client::read_all(&setup, &setup.dead_letter_topic()).await?;
    let values: Vec<_> =
        dead_letters.iter().map(|dead_letter| dead_letter["value"].as_str().unwrap()).collect();
    assert!(!values.is_empty() && values.iter().all(|value| *value == "m005"), "found {values:?}");
    database.drop_schema().await;
    Ok(())
}
