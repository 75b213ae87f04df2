//! A static member is fenced by an instance that no longer exists, as after its own late requests on a cut connection,
//! or when a killed broker loses the latest membership. Fencing is fatal to librdkafka's client, but the source
//! recovers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit_core::{BoxError, Settled};
use aftercommit_end_to_end::test_consumer::{Step, TestHandler, database, id, shut_down};
use aftercommit_end_to_end::until::{TIMEOUT, until, until_true};
use aftercommit_kafka::{Assignor, Config};
use test_support::broker::take_one;

use super::fixture::{Setup, ack, config_at, start, start_killable};
use super::threads;
use crate::support::TestResult;

trials! { "fenced":
    member_rejoins_after_the_fencing_instance_dies_range = rejoins(Assignor::Range),
    member_rejoins_after_the_fencing_instance_dies_cooperative = rejoins(Assignor::CooperativeSticky),
    fenced_source_can_be_closed,
}

const NAMED: fn(Config) -> Config = |config| config.with_group_instance_id("one");

/// The fencing instance's session timeout. The fenced member waits for its own, which is longer.
const RIVAL_SESSION: Duration = Duration::from_secs(6);
const MEMBER_SESSION: Duration = Duration::from_secs(16);

async fn rejoins(assignor: Assignor) -> TestResult {
    let (setup, database) = (Arc::new(Setup::new(2).await?), database().await?);
    let (handler, rivals) = (TestHandler::new(|_| Step::Apply), TestHandler::new(|_| Step::Apply));
    let all: Vec<_> = ["before", "meanwhile", "after"].map(str::to_owned).to_vec();
    let config = move |config| NAMED(config).with_assignor(assignor);
    let base = config_at(&setup.server.bootstrap()).with_session_timeout(MEMBER_SESSION)?;
    let member = start(&setup, config(base), &database, &handler, |consumer| consumer).await?;
    setup.send(0, ["before"]).await?;
    database.expect_one_effect_each(&all[..1], TIMEOUT).await;
    let health = member.health();
    for _ in 0..2 {
        let short = |before: Config| config(before.with_session_timeout(RIVAL_SESSION).expect("a session"));
        let rival = start_killable(&setup, short, &database, &rivals, |consumer| consumer).await?;
        until("health reports the fencing", TIMEOUT, || async {
            let reasons = health.not_ready();
            let is_reported = reasons.iter().any(|issue| issue.reason.contains("group.instance.id"));
            if is_reported { Ok(()) } else { Err(format!("{reasons:?}")) }
        })
        .await;
        rival.kill();
        until_true("the member is ready again", TIMEOUT, || health.is_ready()).await;
    }
    setup.send(0, ["meanwhile"]).await?;
    setup.send(1, ["after"]).await?;
    database.expect_one_effect_each(&all, TIMEOUT).await;
    assert!(handler.calls("meanwhile") == 1 && handler.calls("after") == 1);
    setup.until_no_lag().await;
    shut_down(member).await?;
    database.drop_schema().await;
    Ok(())
}

/// Deliveries in flight at the fencing are lost, and closing waits for neither the instance id nor their holders.
async fn fenced_source_can_be_closed() -> TestResult {
    let setup = Setup::new(1).await?;
    setup.send(0, ["0"]).await?;
    // The first source would fail if the instance id stayed taken for longer than this.
    let config = || NAMED(config_at(&setup.server.bootstrap())).with_session_timeout(Duration::from_secs(40));
    let mut first = setup.source(config()?).await?;
    let of_first = take_one(&mut first).await;
    let mut second = setup.source(config()?).await?;
    let health = first.health();
    let waits = tokio::time::timeout(Duration::from_millis(1), first.recv(1)).await;
    assert!(waits.is_err(), "{waits:?}");
    let redelivered = {
        let receiving = first.recv(1);
        let fenced = async {
            let redelivered = take_one(&mut second).await;
            until_true("the first is fenced", TIMEOUT, || {
                health.reason().is_some_and(|reason| reason.contains("group.instance.id"))
            })
            .await;
            Ok::<_, BoxError>(redelivered)
        };
        tokio::select! {
            ended = receiving => panic!("recv returned during the fencing check: {ended:?}"),
            redelivered = fenced => redelivered?,
        }
    };
    let begun = Instant::now();
    first.close().await?;
    assert!(begun.elapsed() < Duration::from_secs(30), "took {:?}", begun.elapsed());
    assert!(ack(of_first).await.is_err(), "ack succeeded on a reassigned partition");
    assert_eq!(id(&redelivered.message), "0");
    assert_eq!(ack(redelivered).await?, Settled::Confirmed);
    setup.until_no_lag().await;
    until_true("the first member's threads exit", TIMEOUT, || threads::of(&setup.topic) == 2).await;
    second.close().await?;
    Ok(())
}
