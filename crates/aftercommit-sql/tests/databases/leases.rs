//! The lease store's contract.

mod model;

use std::time::Duration;

use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::ConsumerName;
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::lease::{
    Acquisition, LeaseKey, LeaseState, LookupRequest, NotHeld, PastCall, UNVERIFIED,
};
use aftercommit_inbox::driver::{LeaseStore, Session};
use futures_util::future::join_all;

use crate::database::{Database, HOUR, SqlStore as _, Store, granted, key};
use crate::postgres::shared_sandbox;

on_each_database!(
    with_model [
        concurrent_acquisitions_grant_exactly_one_lease,
        group_acquisition_returns_a_result_for_each_message,
        groups_in_opposite_order_lease_each_message_once,
        expired_lease_is_taken_over_and_its_former_holder_cannot_complete,
        keys_are_compared_bytewise_and_never_interpreted_as_sql,
        lookup_finds_records_and_leases_and_does_not_wait_for_a_claim,
        recorded_call_is_the_first_attempt_and_delays_the_next,
        unverified_call_replaces_the_holder_and_allows_no_grant,
    ],
);

const MINUTE: Duration = Duration::from_mins(1);

async fn concurrent_acquisitions_grant_exactly_one_lease<S: Store>(db: &Database<S>) {
    // The second round takes over.
    for attempt in 1..=2 {
        let keys: Vec<_> = (0..6).map(|_| key("1")).collect();
        let results = join_all(keys.iter().map(|key| db.acquire(key))).await;
        let (waiting, granted): (Vec<_>, Vec<_>) =
            results.iter().partition(|result| matches!(result, Acquisition::InFlight { .. }));
        assert!(
            matches!(granted[..], [Acquisition::Granted { attempt: found, .. }] if *found == attempt),
            "{results:?}"
        );
        assert_eq!(waiting.len(), 5);
        db.pass(HOUR).await;
    }
}

async fn lookup_finds_records_and_leases_and_does_not_wait_for_a_claim<S: Store>(db: &Database<S>) {
    let [done, live, new, claimed] = ["done '$1 {leases}", "live", "new", "claimed"].map(key);
    let consumer = &done.consumer;
    let mut session = db.store.open().await.unwrap();
    db.acquire(&done).await;
    db.pass(HOUR).await;
    db.acquire(&live).await;
    session.begin_and_claim(consumer, &[&done.id]).await.unwrap();
    session.prove_and_commit(consumer, &[&done.id]).await.unwrap();
    let ids = vec![&done.id, &live.id, &new.id, &claimed.id];
    let read = LookupRequest { consumer, ids, is_durable: false, leases: Vec::new() };

    let mut other = db.store.open().await.unwrap();
    other.begin_and_claim(consumer, &[&claimed.id]).await.unwrap();
    let before = db.store.look_up(&mut session, &read).await.unwrap();
    other.rollback().await.unwrap();
    assert_eq!(Vec::from_iter(before.records.keys()), [&done.id]);
    assert_eq!(
        before.leases,
        [(done.id.clone(), LeaseState::Ended), (live.id.clone(), LeaseState::Live)].into()
    );

    // A busy session may prepare its statements.
    for is_durable in [false, true].repeat(10) {
        let again =
            db.store.look_up(&mut session, &LookupRequest { is_durable, ..read.clone() }).await.unwrap();
        assert_eq!(
            (&again.records, &again.leases, &again.server_run),
            (&before.records, &before.leases, &before.server_run)
        );
    }

    let durable = LookupRequest { is_durable: true, leases: vec![&done, &live], ..read.clone() };
    assert_eq!(db.store.look_up(&mut session, &durable).await.unwrap().records, before.records);
    let after = db.store.look_up(&mut other, &read).await.unwrap();
    assert_eq!(
        (after.leases, after.server_run),
        ([(live.id.clone(), LeaseState::Live)].into(), before.server_run)
    );
}

async fn record_call<S: Store>(db: &Database<S>, keys: &[&LeaseKey], unverified_token: Option<String>) {
    let ids = Vec::from_iter(keys.iter().map(|key| &key.id));
    let call = PastCall { wait: MINUTE, unverified_token };
    db.store.record_call(&mut db.store.open().await.unwrap(), &keys[0].consumer, &ids, &call).await.unwrap();
}

async fn recorded_call_is_the_first_attempt_and_delays_the_next<S: Store>(db: &Database<S>) {
    let [held, new, released] = ["held", "new", "released"].map(key);
    let mut session = db.store.open().await.unwrap();
    db.acquire(&held).await;
    db.acquire(&released).await;
    db.store.release_lease(&mut session, &released, Duration::ZERO).await.unwrap();
    record_call(db, &[&held, &new, &released], None).await;
    assert!(db.store.renew_lease(&held, MINUTE).await.unwrap());
    for key in [&new, &released] {
        assert!(matches!(db.acquire(key).await, Acquisition::InFlight { .. }));
    }
    db.pass(HOUR).await;
    assert_eq!(db.acquire(&new).await, granted(2, None));
}

async fn unverified_call_replaces_the_holder_and_allows_no_grant<S: Store>(db: &Database<S>) {
    let [held, new] = ["held", "new"].map(key);
    db.acquire(&held).await;
    record_call(db, &[&held, &new], Some(format!("other{UNVERIFIED}"))).await;
    assert!(!db.store.renew_lease(&held, MINUTE).await.unwrap());
    assert!(matches!(db.acquire(&new).await, Acquisition::InFlight { .. }));
    db.pass(HOUR).await;
    for key in [&held, &new, &new] {
        assert_eq!(db.acquire(key).await, Acquisition::Unverified);
    }
}

async fn group_acquisition_returns_a_result_for_each_message<S: Store>(db: &Database<S>) {
    let ([expired, done, live], mut session) =
        (["expired", "done", "live"].map(key), db.store.open().await.unwrap());
    db.acquire(&expired).await;
    db.pass(HOUR).await;
    db.acquire(&done).await;
    db.complete(&mut session, &done).await.unwrap().unwrap();
    db.acquire(&live).await;
    let keys = ["new '$4", "live", "done", "expired"].map(key);
    // The second call repeats one whose result was lost.
    for _ in 0..2 {
        let mut results = db.store.acquire_leases(&mut session, &keys.each_ref(), HOUR).await.unwrap();
        assert!(matches!(results.remove(1), Acquisition::InFlight { .. }));
        assert_eq!(results, [granted(1, None), Acquisition::Done, granted(2, Some(&expired))]);
    }
    assert_eq!(db.store.acquire_leases(&mut session, &[], HOUR).await.unwrap(), []);
}

async fn groups_in_opposite_order_lease_each_message_once<S: Store>(db: &Database<S>) {
    let acquire = async |ids: Vec<u32>| {
        let keys = Vec::from_iter(ids.iter().map(|id| key(&id.to_string())));
        db.acquire_all(&Vec::from_iter(&keys)).await
    };
    let (up, down) = tokio::join!(acquire((0..500).collect()), acquire((0..500).rev().collect()));
    let is_granted = |result: &Acquisition| matches!(result, Acquisition::Granted { .. });
    let once = up.iter().zip(down.iter().rev()).filter(|(a, b)| is_granted(a) != is_granted(b));
    assert_eq!(once.count(), 500);
}

async fn expired_lease_is_taken_over_and_its_former_holder_cannot_complete<S: Store>(db: &Database<S>) {
    let (old, new, mut session) = (key("1"), key("1"), db.store.open().await.unwrap());
    assert_eq!(db.complete(&mut session, &old).await, Some(Err(NotHeld::NoLease)));
    assert_eq!(db.acquire(&old).await, granted(1, None));
    db.pass(50 * MINUTE).await;
    let early = db.acquire(&new).await;
    assert!(
        matches!(early, Acquisition::InFlight { remaining } if remaining > 5 * MINUTE && remaining <= 10 * MINUTE),
        "{early:?}"
    );
    db.pass(10 * MINUTE).await;
    assert_eq!(db.acquire(&new).await, granted(2, Some(&old)));

    let refused = db.complete(&mut session, &old).await.unwrap().unwrap_err();
    assert_eq!(refused.to_string(), format!("the lease was taken over by {}", new.token));
    assert_eq!(db.complete(&mut session, &new).await, Some(Ok(())));
    assert_eq!(db.acquire(&key("1")).await, Acquisition::Done);
    assert_eq!(db.sandbox.effects().await.unwrap(), [new.token]);
}

async fn keys_are_compared_bytewise_and_never_interpreted_as_sql<S: Store>(db: &Database<S>) {
    let ids = ["evt-4qD", "evt-4qd", "café", "cafe", "cafe ", "'); DROP TABLE effects; --", r"$3 {leases} \"];
    let mut keys: Vec<_> = ids.into_iter().map(key).collect();
    keys.push(key("cafe"));
    keys[ids.len()].consumer = ConsumerName::new("Billing").unwrap();
    for key in &keys {
        assert_eq!(db.acquire(key).await, granted(1, None), "{key:?}");
    }
    let mut session = db.store.open().await.unwrap();
    for key in &keys {
        assert_eq!(db.complete(&mut session, key).await, Some(Ok(())), "{key:?}");
    }
    assert_eq!(db.sandbox.claims().await.unwrap().len(), keys.len());
}

/// The claimant's snapshot has no inbox record yet, and the lease row that it waits for is then deleted.
#[tokio::test]
async fn acquisition_that_waits_for_a_completion_returns_done_on_postgres() {
    let db = Database::postgres().await;
    let (holder, late) = (key("1"), key("1"));
    db.acquire(&holder).await;
    db.pass(HOUR).await;
    let mut session = db.store.open().await.unwrap();
    assert_eq!(db.prepare(&mut session, &holder).await, Some(Ok(())));
    let commit = async {
        let waits = "SELECT EXISTS (SELECT FROM pg_stat_activity \
            WHERE application_name = current_setting('application_name') AND wait_event_type = 'Lock')";
        while !sqlx::query_scalar::<_, bool>(waits).fetch_one(db.store.pool()).await.unwrap() {}
        session.prove_and_commit(&holder.consumer, &[&holder.id]).await.unwrap();
    };
    assert_eq!(tokio::join!(db.acquire(&late), commit).0, Acquisition::Done);
    db.remove().await;
}

#[tokio::test]
async fn lease_expiry_ignores_time_zone_and_isolation_level_on_postgres() {
    let sandbox = shared_sandbox().await.serializable();
    let mut stores = Vec::new();
    for zone in ["Asia/Shanghai", "America/New_York"] {
        let store = sandbox.store(1).await.unwrap();
        store.execute(&format!("SET TIME ZONE '{zone}'")).await;
        stores.push(store);
    }
    let db = Database::open(sandbox).await;
    for (id, first, second) in [("east", &stores[0], &stores[1]), ("west", &stores[1], &stores[0])] {
        let acquire = async |store: &aftercommit_sql::PgInbox, key| {
            store.acquire_lease(&mut store.open().await.unwrap(), key, 30 * MINUTE).await.unwrap()
        };
        let (holder, next) = (key(id), key(id));
        assert_eq!(acquire(first, &holder).await, granted(1, None));
        db.pass(10 * MINUTE).await;
        assert!(first.renew_lease(&holder, 20 * MINUTE).await.unwrap());
        let early = acquire(second, &next).await;
        assert!(
            matches!(early, Acquisition::InFlight { remaining } if remaining > 15 * MINUTE && remaining <= 20 * MINUTE),
            "{early:?}"
        );
        db.pass(20 * MINUTE).await;
        assert_eq!(acquire(second, &next).await, granted(2, Some(&holder)));
    }
    db.remove().await;
}
