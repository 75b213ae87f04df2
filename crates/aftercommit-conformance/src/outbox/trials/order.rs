//! The order of an aggregate's events.

use aftercommit_outbox::{Order, Orders, OutboxStore, Unsent, Verdict};

use super::cases;
use crate::outbox::context::{Done, LEASE, Scene, at, ensure, of};

cases! { "order":
    h14_an_aggregate_has_one_holder_who_has_its_first_events,
    h14_a_stuck_event_holds_up_its_own_aggregate_alone,
    h14_a_run_ends_before_what_is_not_due,
    h01_aggregates_compare_byte_by_byte,
    without_order_each_has_a_holder_of_its_own,
    destinations_do_not_wait_for_each_other,
}

async fn h14_an_aggregate_has_one_holder_who_has_its_first_events<S: OutboxStore>(scene: Scene<S>) -> Done {
    // Written in another order than they leave in.
    scene
        .write(&[of("K", 2)?, of("K", 1)?, of("K", 3)?, of("K", 4)?, of("L", 1)?, of("L", 2)?], true)
        .await?;
    let first = scene.claim(4).await?;
    first.expect(&["K2", "K1", "L1", "L2"])?;
    scene.claim(10).await?.expect(&[])?;
    // Only when all that were ahead have left.
    scene.complete_some(&first, &["K1", "L1", "L2"]).await?;
    scene.claim(10).await?.expect(&[])?;
    scene.complete_some(&first, &["K2"]).await?;
    scene.claim(10).await?.expect(&["K3", "K4"])
}

async fn h14_a_stuck_event_holds_up_its_own_aggregate_alone<S: OutboxStore>(scene: Scene<S>) -> Done {
    scene.write(&[of("K", 1)?, of("K", 2)?, of("K", 3)?, of("L", 1)?, of("L", 2)?], true).await?;
    let held = scene.claim(5).await?;
    scene.complete_some(&held, &["K1", "L1", "L2"]).await?;
    scene.put_back(&held, Verdict::Refused { after: 2 * LEASE }).await?;
    scene.write(&[of("K", 4)?, of("L", 3)?], true).await?;
    // Of those behind it some are due, and wait all the same.
    scene.claim(10).await?.expect(&["L3"])?;
    scene.stage.pass(3 * LEASE).await?;
    let held = scene.claim(10).await?;
    held.expect(&["K2", "K3", "K4", "L3"])?;
    scene.put_back(&held, Verdict::Failed).await?;
    scene.write(&[of("K", 5)?], true).await?;
    scene.claim(10).await?.expect(&[])
}

async fn h14_a_run_ends_before_what_is_not_due<S: OutboxStore>(scene: Scene<S>) -> Done {
    scene.write(&[of("K", 1)?, of("K", 2)?, of("K", 3)?, of("K", 4)?], true).await?;
    let held = scene.claim(10).await?;
    let unsent = [
        Unsent::behind("K1"),
        Unsent::behind("K2"),
        Unsent { id: "K3".into(), verdict: Verdict::Refused { after: LEASE }, error: None },
        Unsent::behind("K4"),
    ];
    scene.store.put_back(&held.token, &unsent).await?;
    let held = scene.claim(10).await?;
    held.expect(&["K1", "K2"])?;
    scene.complete(&held).await?;
    scene.claim(10).await?.expect(&[])?;
    scene.stage.pass(2 * LEASE).await?;
    scene.claim(10).await?.expect(&["K3", "K4"])
}

async fn h01_aggregates_compare_byte_by_byte<S: OutboxStore>(scene: Scene<S>) -> Done {
    let names = ["A-", "a-", "caf\u{e9}-", "cafe-", "cafe\u{301}-", "A -"];
    let events: Result<Vec<_>, _> = names.iter().flat_map(|name| [of(name, 1), of(name, 2)]).collect();
    scene.write(&events?, true).await?;
    let held = scene.claim(names.len()).await?;
    let firsts = held.ids().iter().all(|id| id.ends_with('1'));
    ensure!(
        firsts && held.events.len() == names.len(),
        "{:?} is not the first of each of {names:?}",
        held.ids()
    );
    scene.complete_some(&held, &["A-1"]).await?;
    scene.claim(20).await?.expect(&["A-2"])
}

async fn without_order_each_has_a_holder_of_its_own<S: OutboxStore>(scene: Scene<S>) -> Done {
    scene.write(&[of("K", 1)?, of("K", 2)?, at("metrics", "M", 1)?, at("metrics", "M", 2)?], true).await?;
    let orders = Orders::default().with("metrics", Order::None);
    let held = scene.claim_by(&orders, 1).await?;
    held.expect(&["K1"])?;
    scene.claim_by(&orders, 1).await?.expect(&["M1"])?;
    scene.claim_by(&orders, 10).await?.expect(&["M2"])?;
    scene.put_back(&held, Verdict::Unanswered { after: LEASE }).await?;
    let orders = Orders::all(Order::None).with("orders", Order::Partition);
    scene.claim_by(&orders, 10).await?.expect(&[])?;
    scene.claim_by(&Orders::all(Order::None), 10).await?.expect(&["K2"])
}

async fn destinations_do_not_wait_for_each_other<S: OutboxStore>(scene: Scene<S>) -> Done {
    scene.write(&[of("K", 1)?, at("billing", "K", 2)?, of("K", 3)?], true).await?;
    scene.claim(2).await?.expect(&["K1", "K2"])?;
    scene.claim(10).await?.expect(&[])
}
