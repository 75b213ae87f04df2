//! Settings of the whole server, and restarts.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::driver::chain;
use aftercommit_core::{Destination, Fault, Message, MessageId};
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::Session as _;
use aftercommit_inbox::driver::failures::{Record, Scope};
use aftercommit_outbox::Event;
use aftercommit_sql::{MySqlInbox, MySqlInboxOptions};
use sqlx::ConnectOptions as _;
use test_servers::services::mysql::{Flavor, Node, NodeOptions};

use super::{claimed, claimed_ahead, commit, expect_nothing_committed, migrated, run};
use crate::database::billing;
use crate::harness::billing_orders;
use crate::sandbox::mysql::{Sandbox, store_with};

pub(super) const FLAVORS: [Flavor; 2] = [Flavor::MySql, Flavor::MariaDb];

pub(crate) async fn start(flavor: Flavor, extra_config: &str) -> (Node, Sandbox) {
    let node = Node::start(NodeOptions { flavor, extra_config }).unwrap();
    let sandbox = Sandbox::new(&node.url()).await.unwrap();
    (node, sandbox)
}

#[tokio::test]
async fn unsafe_settings_are_refused_at_startup_and_at_each_commit() {
    for flavor in FLAVORS {
        let (node, sandbox) = start(flavor, "log_bin\nserver_id = 1\nsync_binlog = 1").await;
        let store = migrated(&sandbox).await;
        for (name, value) in [("innodb_flush_log_at_trx_commit", 2), ("sync_binlog", 0)] {
            store.check().await.unwrap();
            let mut session = claimed(&store, "1").await;
            node.sql(&format!("SET GLOBAL {name} = {value}")).unwrap();
            for error in [commit(&mut session, "1").await.unwrap_err(), store.check().await.unwrap_err()] {
                assert!(
                    error.fault() == Fault::Unsafe && error.to_string().contains(&format!("{name} = 1")),
                    "{error}"
                );
            }
            session.rollback().await.unwrap();
            expect_nothing_committed(&sandbox).await;
            assert_eq!(store.durability_findings().await.unwrap()[0].place, format!("{name} = {value}"));
            node.sql(&format!("SET GLOBAL {name} = 1")).unwrap();
        }
        node.sql("SET GLOBAL sync_binlog = 0").unwrap();
        let allowed =
            store_with(sandbox.server(), "DO 0", MySqlInboxOptions::default().allow_unsafe_commit(true));
        allowed.check().await.unwrap();
        commit(&mut claimed(&allowed, "1").await, "1").await.unwrap();
        node.sql("SET GLOBAL read_only = ON").unwrap();
        assert_eq!(allowed.check().await.unwrap_err().fault(), Fault::Unavailable);
    }
}

#[tokio::test]
async fn claim_ahead_follows_changes_of_the_servers_settings() {
    for flavor in FLAVORS {
        let (node, sandbox) = start(flavor, "").await;
        let store = migrated(&sandbox).await;
        for (name, bad, good, fault) in [
            ("innodb_flush_log_at_trx_commit", "2", "1", Fault::Unsafe),
            ("read_only", "ON", "OFF", Fault::Unavailable),
        ] {
            let mut session = claimed_ahead(&store, &[bad, good, "refused"]).await;
            node.sql(&format!("SET GLOBAL {name} = {bad}")).unwrap();
            assert_eq!(commit(&mut session, "refused").await.unwrap_err().fault(), fault);
            session.discard();
            node.sql(&format!("SET GLOBAL {name} = {good}")).unwrap();
        }
        assert_eq!(sandbox.claims().await.unwrap().len(), 4);

        let mut session = claimed(&store, "a").await;
        node.sql("SET GLOBAL max_prepared_stmt_count = 0").unwrap();
        for (ids, is_ahead) in [(["a", "b"], false), (["b", "c"], true), (["c", "d"], true)] {
            let [current, next] = ids.map(|id| MessageId::new(id).unwrap());
            let result =
                session.commit_and_claim(&billing(), &[&current], &mut || Some(next.clone().into())).await;
            assert_eq!(result.unwrap(), is_ahead);
            assert_eq!(session.begin_and_claim(&billing(), &[&next]).await.unwrap(), [true]);
        }
    }
}

#[tokio::test]
async fn accepted_setting_leaves_the_others_checked() {
    for flavor in FLAVORS {
        let (node, sandbox) =
            start(flavor, "log_bin\nserver_id = 1\nsync_binlog = 0\ninnodb_doublewrite = OFF").await;
        migrated(&sandbox).await;
        let allowing = |names: &[&str]| {
            let options = MySqlInboxOptions::default().plain_transactions(true);
            store_with(
                sandbox.server(),
                "DO 0",
                names.iter().try_fold(options, |it, name| it.allow_unsafe_setting(name)).unwrap(),
            )
        };
        let refused = allowing(&["innodb_doublewrite"]).check().await.unwrap_err();
        assert!(
            chain(&refused).contains("sync_binlog") && !chain(&refused).contains("doublewrite"),
            "{refused:?}"
        );
        let store = allowing(&["innodb_doublewrite", "sync_binlog"]);
        store.check().await.unwrap();
        commit(&mut claimed(&store, "1").await, "1").await.unwrap();
        node.sql("SET GLOBAL innodb_flush_log_at_trx_commit = 0").unwrap();
        let mut session = claimed(&store, "2").await;
        assert_eq!(commit(&mut session, "2").await.unwrap_err().fault(), Fault::Unsafe);
        session.rollback().await.unwrap();
        assert_eq!(sandbox.claims().await.unwrap().len(), 1);
    }
}

#[tokio::test]
async fn nothing_commits_after_a_lock_timeout_that_rolls_back() {
    for flavor in FLAVORS {
        let (_node, sandbox) = start(flavor, "innodb_rollback_on_timeout = ON").await;
        migrated(&sandbox).await;
        let options = MySqlInboxOptions::default().lock_timeout(Duration::from_secs(1)).unwrap();
        let mut other = sandbox.server().connect().await.unwrap();
        run(&mut other, "BEGIN; INSERT INTO parents VALUES (2)").await.unwrap();
        for is_plain in [false, true] {
            let store = store_with(sandbox.server(), "DO 0", options.clone().plain_transactions(is_plain));
            let mut session = claimed(&store, "1").await;
            assert_eq!(run(session.connection(), "INSERT INTO parents VALUES (2)").await, Err(1205));
            assert_eq!(
                run(session.connection(), "INSERT INTO effects VALUES ('after')").await.is_ok(),
                is_plain
            );
            assert_eq!(commit(&mut session, "1").await.unwrap_err().fault(), Fault::Conflict);
            session.rollback().await.unwrap();
            expect_nothing_committed(&sandbox).await;
        }
    }
}

#[tokio::test]
async fn message_above_the_packet_limit_is_refused_by_name() {
    for flavor in FLAVORS {
        let (_node, sandbox) = start(flavor, "max_allowed_packet = 1M").await;
        let store = migrated(&sandbox).await;
        let message = |bytes| Message::new(vec![b'x'; bytes]).with_id("large");
        let (outbox, mut tx) = (store.outbox(), store.pool().begin().await.unwrap());
        let event = |bytes| [Event::new(Destination::new("orders"), message(bytes)).unwrap()];
        let refused = outbox.append(&mut tx, &event(3 << 19)).await.unwrap_err();
        outbox.append(&mut tx, &event(1 << 19)).await.unwrap();
        tx.commit().await.unwrap();

        let scope = Scope::of(&billing_orders());
        let record = Record::new(&scope, Arc::new(message(3 << 19)), None);
        let full = store.failure_store().enqueue(&scope, &[record]).await.unwrap_err();
        for (error, fault) in [(refused, Fault::Refused), (full, Fault::Full)] {
            assert!(
                error.fault() == fault && error.to_string().contains("max_allowed_packet of 1048576"),
                "{error}"
            );
        }
    }
}

#[tokio::test]
async fn crash_keeps_committed_transactions_and_leaves_none_prepared() {
    for flavor in FLAVORS {
        let (node, sandbox) = start(flavor, "").await;
        let store = migrated(&sandbox).await;
        let (mut committed, mut open) = (claimed(&store, "1").await, claimed(&store, "2").await);
        run(committed.connection(), "INSERT INTO effects VALUES ('1')").await.unwrap();
        run(open.connection(), "INSERT INTO effects VALUES ('2')").await.unwrap();
        commit(&mut committed, "1").await.unwrap();
        node.kill().unwrap();
        node.start_again().unwrap();
        assert_eq!(node.sql("XA RECOVER").unwrap().trim(), "");
        assert_eq!(
            (sandbox.effects().await.unwrap(), sandbox.claims().await.unwrap().len()),
            (vec!["1".to_owned()], 1)
        );
        commit(&mut claimed(&store, "2").await, "2").await.unwrap();
    }
}

#[tokio::test]
async fn tls_verifies_the_server_and_a_password_works_after_a_restart() {
    for flavor in FLAVORS {
        let (mut node, _sandbox) = start(flavor, "").await;
        node.sql("CREATE USER app IDENTIFIED BY 'secret' REQUIRE SSL; GRANT ALL ON aftercommit.* TO app")
            .unwrap();
        let certificates = node.enable_tls().unwrap();
        let (port, ca) = (node.port(), format!("ssl-ca={}", certificates.authority().display()));
        let connect = async |host: &str, query: &str| {
            MySqlInbox::connect(&format!("mysql://app:secret@{host}:{port}/aftercommit?{query}")).await
        };
        for query in ["", &ca, &format!("{ca}&ssl-mode=VERIFY_IDENTITY")] {
            connect("localhost", query).await.unwrap().migrate().await.unwrap();
        }
        for (host, query) in [
            ("localhost", "ssl-mode=DISABLED"),
            ("localhost", "ssl-mode=VERIFY_CA"),
            ("127.0.0.1", &format!("{ca}&ssl-mode=VERIFY_IDENTITY")),
        ] {
            let error = connect(host, query).await.unwrap_err();
            assert!(
                error.fault() == Fault::Unavailable && !chain(&error).contains("secret"),
                "{query}: {error:?}"
            );
        }
    }
}
