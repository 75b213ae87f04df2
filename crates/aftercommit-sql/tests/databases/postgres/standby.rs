//! A primary whose synchronous standby is unavailable. Nothing that permits an acknowledgement may succeed.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::poll::Pacer;
use aftercommit_core::{FailureClass, Fault, Message, StoreError};
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::failures::{Attempt, FailureSession as _, Record, Scope, Transition};
use aftercommit_inbox::driver::lease::Acquisition;
use aftercommit_inbox::driver::{Failures, LeaseStore as _, Session as _};
use aftercommit_sql::PgInbox;
use sqlx::postgres::PgConnection;
use time::OffsetDateTime;

use super::{billing, id, lose_standby, private_sandbox, store_at, within};
use crate::database::{HOUR, key};
use crate::harness::billing_orders;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The ways in which a consumer learns that a message is handled.
#[derive(Clone, Copy, Debug)]
enum Evidence {
    Commit,
    CommitWithClaim,
    FullProof,
    Duplicate,
    UnpreparedDuplicate,
    Start,
    Lease,
    Lookup,
}

async fn obtain(store: &PgInbox, evidence: Evidence, names: &[String]) -> Result<(), StoreError> {
    let (mut session, consumer) = (store.open().await?, billing());
    let ids = Vec::from_iter(names.iter().map(|name| id(name)));
    let ids = Vec::from_iter(&ids);
    match evidence {
        Evidence::Commit => {
            session.begin_and_claim(&consumer, &ids).await?;
            session.prove_and_commit(&consumer, &ids).await?;
        }
        Evidence::CommitWithClaim => {
            session.begin_and_claim(&consumer, &ids).await?;
            session.commit_and_claim(&consumer, &ids, &mut || Some(id("next").into())).await?;
        }
        Evidence::FullProof => {
            session.begin_and_claim(&consumer, &ids).await?;
            session.prove(&consumer, &ids).await?;
            session.commit().await?;
        }
        Evidence::Duplicate => {
            assert!(!session.begin_and_claim(&consumer, &ids).await?.contains(&true));
            session.rollback().await?;
        }
        Evidence::UnpreparedDuplicate => {
            session.begin().await?;
            assert!(!session.claim(&consumer, &ids).await?.contains(&true));
            session.rollback().await?;
        }
        Evidence::Start => assert_eq!(session.record_start(&consumer, ids[0]).await?, 0),
        Evidence::Lease => {
            assert_eq!(store.acquire_lease(&mut session, &key(&names[0]), HOUR).await?, Acquisition::Done)
        }
        Evidence::Lookup => assert!(!session.has_records(&consumer, &ids).await?.contains(&false)),
    }
    Ok(())
}

/// Runs `call` while `statement` is repeated.
pub(super) async fn while_repeating<T>(
    conn: &mut PgConnection,
    statement: &'static str,
    call: impl Future<Output = T>,
) -> T {
    let (mut call, mut pacer) = (std::pin::pin!(within(TIMEOUT, "the call ends", call)), Pacer::start());
    loop {
        tokio::select! {
            result = &mut call => return result,
            () = pacer.pause() => drop(sqlx::raw_sql(statement).execute(&mut *conn).await.unwrap()),
        }
    }
}

pub(super) const CANCEL: &str =
    "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

#[tokio::test(flavor = "multi_thread")]
async fn unreplicated_record_does_not_permit_an_acknowledgement() {
    use Evidence::{
        Commit, CommitWithClaim, Duplicate, FullProof, Lease, Lookup, Start, UnpreparedDuplicate,
    };

    let (node, sandbox) = private_sandbox("client_min_messages = error").await;
    let direct = store_at(&sandbox, sandbox.server(), sandbox.options()).await;
    let pooled = store_at(&sandbox, sandbox.server().extra_float_digits(None), sandbox.options()).await;
    lose_standby(&node);
    let mut conn = sandbox.observe().await.unwrap();

    for (round, (store, size)) in
        [(&direct, 1), (&direct, 2), (&pooled, 1), (&pooled, 2)].into_iter().enumerate()
    {
        for commit in [Commit, CommitWithClaim, FullProof] {
            let names = Vec::from_iter((0..size).map(|number| format!("{round} {commit:?} {number}")));
            let result = while_repeating(&mut conn, CANCEL, obtain(store, commit, &names)).await;
            assert_eq!(result.map_err(|error| error.fault()), Err(Fault::Unknown), "{names:?}");
            for evidence in [Duplicate, UnpreparedDuplicate, Start, Lease, Lookup] {
                let result = while_repeating(&mut conn, CANCEL, obtain(store, evidence, &names)).await;
                let error = result.expect_err(&format!("{evidence:?} of {names:?}"));
                assert!(
                    error.fault() == Fault::Unavailable && error.to_string().contains("standby"),
                    "{error}"
                );
            }
        }
    }

    let scope = Scope::of(&billing_orders());
    let record = |name| Record::new(&scope, Arc::new(Message::new("").with_key("key")), Some(id(name)));
    let failures = Failures::new(1, OffsetDateTime::UNIX_EPOCH, OffsetDateTime::UNIX_EPOCH);
    let retry = Transition::failed(Attempt::new(FailureClass::Transient, "failed", failures), Some(HOUR));
    // The second time, the rows exist on the primary.
    for store in [&direct, &pooled] {
        let stored = async { store.open().await?.store(&scope, &record("failed"), None, &retry).await };
        assert_eq!(while_repeating(&mut conn, CANCEL, stored).await.unwrap_err().fault(), Fault::Unknown);
        let appended = async { store.open().await?.append(&scope, &[record("behind")]).await };
        assert_eq!(while_repeating(&mut conn, CANCEL, appended).await.unwrap_err().fault(), Fault::Unknown);
    }

    // The operator removes the standby while a duplicate waits.
    node.sql("ALTER SYSTEM RESET synchronous_standby_names").unwrap();
    let reload = "SELECT pg_reload_conf() FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    while_repeating(&mut conn, reload, obtain(&direct, Duplicate, &["0 Commit 0".to_owned()])).await.unwrap();
    let leftovers = node.sql(&format!("SELECT count(*) FROM {}.inbox_attempts", sandbox.schema())).unwrap();
    assert_eq!(leftovers.trim(), "0");
}
