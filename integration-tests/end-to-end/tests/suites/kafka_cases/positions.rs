//! Records without ids, identified by their position.

use aftercommit_core::{IdPolicy, Message};
use aftercommit_end_to_end::crash_process::{command, expect_kill};
use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::test_consumer::{Step, TestHandler, database, shut_down};
use aftercommit_end_to_end::until::{TIMEOUT, until};
use aftercommit_kafka::connect;
use futures_util::future::try_join_all;

use super::fixture::{Setup, ids, start};
use super::topics::recreate;
use crate::support::TestResult;

trials! { "positions":
    each_of_2000_records_is_applied_once_despite_a_kill,
    same_offsets_in_a_recreated_topic_have_new_ids,
}

async fn until_effects(database: &Database, count: usize) {
    until(&format!("{count} effects"), TIMEOUT, || async {
        let found = database.effects().await.len();
        if found >= count { Ok(()) } else { Err(format!("{found}")) }
    })
    .await;
}

async fn each_of_2000_records_is_applied_once_despite_a_kill() -> TestResult {
    let (setup, database) = (Setup::new(1).await?, database().await?);
    try_join_all(ids(0..2000).into_iter().map(|body| setup.publish(Message::new(body)))).await?;
    let url = format!("kafka://{}?session_timeout=4000", setup.server.bootstrap());
    let spawn = |seam: &str| {
        let mut command = command(env!("CARGO_BIN_EXE_crash_process"), "consumer", &database, &url);
        command.arg(&setup.topic).arg(seam).spawn()
    };

    expect_kill(spawn("after-300-commits")?, "after 300 commits").await;
    let applied = database.effects().await.len();
    let committed = setup.committed().await?.get(&0).copied().unwrap_or(0);
    assert!(
        applied < 2000 && committed < applied.try_into()?,
        "{applied} applied, {committed} committed: nothing would be repeated"
    );

    let _second = spawn("none")?;
    setup.until_no_lag().await;
    database.expect_one_effect_each(&ids(0..2000), TIMEOUT).await;
    database.drop_schema().await;
    Ok(())
}

async fn same_offsets_in_a_recreated_topic_have_new_ids() -> TestResult {
    let (setup, database) = (Setup::new(1).await?, database().await?);
    let handler = TestHandler::new(|_| Step::Apply);
    for round in 1..=2 {
        let publisher = connect(setup.config()).await?.publisher().await?;
        for _ in 0..5 {
            publisher.publish(aftercommit_core::Outgoing::new(setup.to(), Message::new("identical"))).await?;
        }
        let member =
            start(&setup, setup.config(), &database, &handler, |consumer| consumer.ids(IdPolicy::position()))
                .await?;
        until_effects(&database, round * 5).await;
        shut_down(member).await?;
        recreate(&setup).await?;
    }
    let mut positions: Vec<_> = handler.seen().into_iter().map(|message| message.origin.position).collect();
    positions.sort();
    positions.dedup();
    assert_eq!((handler.count(), positions.len()), (10, 5));
    database.drop_schema().await;
    Ok(())
}
