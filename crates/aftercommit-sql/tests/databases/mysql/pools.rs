//! Pools that the application opened, with its own settings.

use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::{Destination, Message, MessageId};
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::admin::InboxFilter;
use aftercommit_inbox::driver::{InboxAdmin as _, Session as _};
use aftercommit_outbox::Event;
use aftercommit_sql::{MySqlInbox, MySqlInboxOptions};
use sqlx::ConnectOptions as _;

use super::{claimed, claimed_ahead, commit, migrated, run};
use crate::database::billing;
use crate::producer_store::publish;
use crate::sandbox::mysql::{Sandbox, store_with};

on_both_servers!(
    pool_settings_do_not_change_results,
    url_keys_leave_text_intact_and_the_tables_in_utc,
    connection_returns_to_the_pool_with_its_settings,
    transaction_that_the_application_left_open_is_not_committed,
);

async fn pool_settings_do_not_change_results(sandbox: &Sandbox) {
    migrated(sandbox).await;
    let pools = [
        (sandbox.server().found_rows(false), "DO 0"),
        (sandbox.server().pipes_as_concat(false), "SET sql_mode = ''"),
        (
            sandbox.server(),
            "SET sql_mode = 'ANSI,NO_BACKSLASH_ESCAPES,TRADITIONAL,ONLY_FULL_GROUP_BY,HIGH_NOT_PRECEDENCE'",
        ),
        (
            sandbox.server(),
            "SET autocommit = 0, sql_safe_updates = 1, sql_select_limit = 1, unique_checks = 0",
        ),
        (sandbox.server(), "SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE"),
        (sandbox.server(), "SET SESSION TRANSACTION ISOLATION LEVEL READ UNCOMMITTED"),
        (sandbox.server().charset("latin1"), "SET time_zone = '+08:00'"),
    ];
    for (number, (server, setup)) in pools.into_iter().enumerate() {
        let store = store_with(server, setup, MySqlInboxOptions::default());
        store.migrate().await.unwrap();
        store.check().await.unwrap();
        let [a, b, c, d] = ["'\\", "A", "a", "🦀"].map(|id| MessageId::new(format!("{number}{id}")).unwrap());
        commit(&mut claimed(&store, b.as_str()).await, b.as_str()).await.unwrap();

        let (outbox, mut session) = (store.outbox(), store.open().await.unwrap());
        assert_eq!(
            session.begin_and_claim(&billing(), &[&a, &b, &c, &d]).await.unwrap(),
            [true, false, true, true],
            "{setup}"
        );
        session.unclaim(&billing(), &[&c]).await.unwrap();
        let event = Event::new(
            Destination::new("é").with_routing_key("🦀"),
            Message::new("{}").with_id(d.to_string()).with_type("🦀"),
        );
        outbox.append(session.connection(), &[event.unwrap()]).await.unwrap();
        session.prove_and_commit(&billing(), &[&a, &d]).await.unwrap();
        assert_eq!(
            session.has_records(&billing(), &[&a, &b, &c, &d]).await.unwrap(),
            [true, true, false, true],
            "{setup}"
        );
        let failed_at = session.record_failure(&billing(), &c, "🦀").await.unwrap().last_at;
        assert!(
            (time::OffsetDateTime::now_utc() - failed_at).whole_minutes().abs() < 10,
            "{setup}: {failed_at}"
        );

        let mut filter = InboxFilter::default();
        filter.id = Some(c.to_string());
        assert_eq!(store.list(&filter, 9).await.unwrap()[0].last_error.as_deref(), Some("🦀"), "{setup}");
        let published = publish(&outbox, 9).await.pop().unwrap();
        assert_eq!(
            (published.id, published.message.event_type.as_deref()),
            (d.to_string(), Some("🦀")),
            "{setup}"
        );
        assert_eq!(published.destination, Destination::new("é").with_routing_key("🦀"), "{setup}");

        let ids = ["X", "x", "x ", "é'🦀"].map(|id| MessageId::new(format!("{number}{id}")).unwrap());
        let mut session = claimed_ahead(&store, &ids.each_ref().map(MessageId::as_str)).await;
        commit(&mut session, ids[3].as_str()).await.unwrap();
        assert_eq!(session.has_records(&billing(), &ids.each_ref()).await.unwrap(), [true; 4], "{setup}");
    }
}

async fn url_keys_leave_text_intact_and_the_tables_in_utc(sandbox: &Sandbox) {
    let default: String = sqlx::query_scalar("SELECT @@global.time_zone")
        .fetch_one(migrated(sandbox).await.pool())
        .await
        .unwrap();
    let mut url = sandbox.server().to_url_lossy();
    for (query, zone) in [
        ("timezone=server&charset=latin1", default.as_str()),
        ("timezone=+08:00&charset=utf8&collation=utf8_bin", "+08:00"),
        ("time-zone=UTC&charset=gbk", "+00:00"),
    ] {
        url.set_query(Some(query));
        let store = MySqlInbox::connect(url.as_str()).await.unwrap();
        let session = sqlx::query_as("SELECT @@time_zone, char_length(?)").bind("é🦀");
        assert_eq!(session.fetch_one(store.pool()).await.ok(), Some((zone.to_owned(), 2_i64)), "{query}");
        let mut session = claimed(&store, query).await;
        let event = Event::new(Destination::new("d"), Message::new("{}").with_id(query)).unwrap();
        store.outbox().append(session.connection(), &[event]).await.unwrap();
        commit(&mut session, query).await.unwrap();
        let hours = "SELECT count(*) FROM inbox_messages, outbox_events WHERE timestampdiff(HOUR, processed_at, utc_timestamp()) \
            OR timestampdiff(HOUR, occurred_at, utc_timestamp()) OR timestampdiff(HOUR, next_attempt_at, utc_timestamp())";
        assert_eq!(sqlx::query_scalar(hours).fetch_one(store.pool()).await.ok(), Some(0_i64), "{query}");
    }
}

async fn connection_returns_to_the_pool_with_its_settings(sandbox: &Sandbox) {
    migrated(sandbox).await;
    let store = sandbox.store(1).await.unwrap();
    let state = async || {
        let sql = "SELECT concat_ws(' ', connection_id(), @@sql_mode, @@wait_timeout, @@innodb_lock_wait_timeout, @@lock_wait_timeout, \
            @@character_set_results, @@sql_select_limit, @@sql_safe_updates, @@autocommit)";
        sqlx::query_scalar::<_, String>(sql).fetch_one(store.pool()).await.unwrap()
    };
    run(
        &mut store.pool().acquire().await.unwrap(),
        "SET wait_timeout = 777, sql_mode = 'ANSI', sql_safe_updates = 1",
    )
    .await
    .unwrap();
    let before = state().await;
    store.check().await.unwrap();
    assert!(publish(&store.outbox(), 1).await.is_empty());
    let (mut session, id) = (store.open().await.unwrap(), MessageId::new("1").unwrap());
    session.begin().await.unwrap();
    session.claim(&billing(), &[&id]).await.unwrap();
    session.prove_and_commit(&billing(), &[&id]).await.unwrap();
    drop(session);
    assert_eq!(state().await, before);

    let mut transaction = store.pool().begin().await.unwrap();
    run(&mut transaction, "INSERT INTO effects VALUES ('committed')").await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(sandbox.effects().await.unwrap(), ["committed"]);
}

async fn transaction_that_the_application_left_open_is_not_committed(sandbox: &Sandbox) {
    migrated(sandbox).await;
    let store = sandbox.store(1).await.unwrap();
    let leave_open = async || {
        run(&mut store.pool().acquire().await.unwrap(), "BEGIN; INSERT INTO effects VALUES ('left')")
            .await
            .unwrap()
    };
    leave_open().await;
    store.check().await.unwrap();
    leave_open().await;
    store.migrate().await.unwrap();
    leave_open().await;
    commit(&mut claimed(&store, "1").await, "1").await.unwrap();
    assert_eq!((sandbox.effects().await.unwrap(), sandbox.claims().await.unwrap().len()), (vec![], 1));
}
