//! A server that turns read-only, as in a switchover. The tests' user is privileged, so `read_only` alone would not stop it.

use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::{Fault, MessageId};
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::admin::InboxFilter;
use aftercommit_inbox::driver::{InboxAdmin as _, Session as _};
use test_servers::services::mysql::Flavor;

use super::private_server::{FLAVORS, start};
use super::{claimed, commit, expect_nothing_committed, migrated, run, store_of};
use crate::database::billing;

#[tokio::test]
async fn server_that_turns_read_only_is_unavailable_for_every_write() {
    for flavor in FLAVORS {
        let (node, sandbox) = start(flavor, "").await;
        migrated(&sandbox).await;
        let id = MessageId::new("1").unwrap();
        for is_plain in [false, true] {
            let store = store_of(&sandbox, is_plain);
            let mut session = claimed(&store, "1").await;
            node.sql("SET GLOBAL read_only = ON").unwrap();
            run(session.connection(), "INSERT INTO effects VALUES ('1')").await.unwrap();
            let committed = commit(&mut session, "1").await;
            session.discard();
            let claimed = store.open().await.unwrap().begin_and_claim(&billing(), &[&id]).await.map(drop);
            let counted =
                store.open().await.unwrap().record_failure(&billing(), &id, "failed").await.map(drop);
            for error in [committed, claimed, counted].map(Result::unwrap_err) {
                assert!(
                    error.fault() == Fault::Unavailable && error.to_string().contains("read-only"),
                    "{error:?}"
                );
            }
            expect_nothing_committed(&sandbox).await;
            assert!(
                store.list(&InboxFilter::default(), 1).await.unwrap().is_empty(),
                "operators can still read"
            );
            node.sql("SET GLOBAL read_only = OFF").unwrap();
        }
        if matches!(flavor, Flavor::MySql) {
            let store = store_of(&sandbox, true);
            let mut session = claimed(&store, "1").await;
            node.sql("SET GLOBAL super_read_only = ON").unwrap();
            let refused = sqlx::query("INSERT INTO effects VALUES ('1')")
                .execute(session.connection())
                .await
                .unwrap_err();
            assert_eq!(store.classify(&refused), Some(Fault::Unavailable));
            session.discard();
            node.sql("SET GLOBAL read_only = OFF").unwrap();
        }
        commit(&mut claimed(&store_of(&sandbox, true), "1").await, "1").await.unwrap();
        assert_eq!(sandbox.claims().await.unwrap().len(), 1);
    }
}
