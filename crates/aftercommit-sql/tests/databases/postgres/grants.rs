//! Default privileges that would open the tables to a web API. The roles have fixed names, so the server is private.

use std::sync::atomic::{AtomicBool, Ordering};

use aftercommit_core::{Concern, Finding};
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::InboxAdmin as _;
use aftercommit_sql::{PgInbox, PgInboxOptions};
use test_servers::services::postgres::{Node, NodeOptions};
use test_support::logs;
use test_support::proxy::{Action, find, intercept};

use super::expect_new;

/// The roles that have a privilege on one of the schema's tables, columns or sequences.
pub(super) fn grantees(node: &Node, schema: &str) -> String {
    let sql = format!(
        "SELECT string_agg(DISTINCT role, ' ') FROM unnest('{{anon,authenticated,reports,stranger}}'::text[]) AS role, pg_class \
         WHERE relnamespace = '{schema}'::regnamespace AND relname <> 'own' AND CASE relkind \
         WHEN 'r' THEN has_any_column_privilege(role, oid, 'SELECT, INSERT, UPDATE') OR has_table_privilege(role, oid, 'DELETE') \
         WHEN 'S' THEN has_sequence_privilege(role, oid, 'USAGE, UPDATE') END"
    );
    node.sql(&sql).unwrap().trim().to_owned()
}

async fn grant_findings(store: &PgInbox) -> Vec<Finding> {
    let findings = store.diagnose().await.unwrap();
    assert!(findings.iter().all(|it| it.concern != Concern::Unchecked), "{findings:?}");
    findings
}

#[tokio::test(flavor = "multi_thread")]
async fn new_tables_are_closed_and_existing_grants_are_reported_with_their_fix() {
    logs::capture();
    let node = Node::start(NodeOptions::default()).unwrap();
    node.sql(
        "CREATE ROLE anon; CREATE ROLE authenticated; CREATE ROLE reports; CREATE ROLE stranger; \
         ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO anon, authenticated, reports, PUBLIC; \
         ALTER DEFAULT PRIVILEGES GRANT ALL ON SEQUENCES TO anon, authenticated, PUBLIC",
    )
    .unwrap();
    for schema in ["public", "scripted"] {
        node.sql(&format!("CREATE SCHEMA IF NOT EXISTS {schema}; CREATE TABLE {schema}.own (id int)"))
            .unwrap();
        let options = PgInboxOptions::default().schema(schema).unwrap();
        let migrate = async || {
            let store = PgInbox::connect_with(&node.url(), options.clone()).await.unwrap();
            match schema {
                "scripted" => drop(node.sql(&options.migration_sql()).unwrap()),
                _ => store.migrate().await.unwrap(),
            }
            store.check().await.unwrap();
            store
        };
        let store = migrate().await;
        assert_eq!(grantees(&node, schema), "reports", "{schema}");
        assert_eq!(
            node.sql(&format!("SELECT has_table_privilege('anon', '{schema}.own', 'SELECT')"))
                .unwrap()
                .trim(),
            "t"
        );
        assert_eq!(grant_findings(&store).await, []);

        // A migration that adds a table.
        node.sql(&format!(
            "GRANT SELECT ON {schema}.inbox_failures TO anon; GRANT INSERT (payload) ON {schema}.outbox_events TO authenticated; \
             DROP TABLE {schema}.inbox_losses; DELETE FROM {schema}.inbox_schema_versions"
        ))
        .unwrap();
        let store = migrate().await;
        assert_eq!(grantees(&node, schema), "anon authenticated reports");
        expect_new(&store, "1").await;
        let findings = grant_findings(&store).await;
        let revocation = &findings[0].fix()[findings[0].fix().find("REVOKE").unwrap()..];
        assert!(!revocation.contains("inbox_losses"), "{revocation}");
        assert_eq!(logs::count(&["WARN", revocation]), 1);
        node.sql(revocation).unwrap();
        assert_eq!(grantees(&node, schema), "reports");
        assert_eq!(grant_findings(&store).await, []);

        // The default grants on the tables of an earlier release, which two applications depend on.
        node.sql(&format!(
            "CREATE ROLE {schema}_worker LOGIN; CREATE ROLE {schema}_producer LOGIN IN ROLE authenticated; \
             CREATE ROLE {schema}_api LOGIN NOINHERIT IN ROLE authenticated; \
             GRANT ALL ON {schema}.inbox_messages TO anon, PUBLIC; GRANT ALL ON {schema}.outbox_events TO authenticated; \
             GRANT ALL ON ALL SEQUENCES IN SCHEMA {schema} TO anon; DELETE FROM {schema}.inbox_schema_versions WHERE version = 4"
        ))
        .unwrap();
        let store = migrate().await;
        assert_eq!(grantees(&node, schema), "reports");
        assert_eq!(grant_findings(&store).await, []);
        for (role, table, expected) in [
            ("worker", "inbox_messages", "t"),
            ("worker", "outbox_events", "f"),
            ("producer", "outbox_events", "t"),
            ("api", "outbox_events", "f"),
        ] {
            let sql = format!("SELECT has_table_privilege('{schema}_{role}', '{schema}.{table}', 'INSERT')");
            assert_eq!(node.sql(&sql).unwrap().trim(), expected, "{role} on {table}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn warning_survives_a_connection_that_is_lost_during_the_check() {
    static HAS_FAILED: AtomicBool = AtomicBool::new(false);
    logs::capture();
    let node = Node::start(NodeOptions::default()).unwrap();
    let options = PgInboxOptions::default().table_prefix("interrupted_").unwrap();
    node.sql(&format!("{}; GRANT SELECT ON interrupted_inbox_messages TO PUBLIC", options.migration_sql()))
        .unwrap();
    let port = intercept(node.port(), |request| {
        let fails = find(request, "REVOKE").is_some() && !HAS_FAILED.swap(true, Ordering::Relaxed);
        if fails { Action::RespondAndClose(Vec::new()) } else { Action::Forward }
    })
    .await;
    let url = node.url().replace(&node.port().to_string(), &port.to_string());
    let store = PgInbox::connect_with(&url, options).await.unwrap();
    assert!(store.check().await.unwrap_err().is_retryable());
    store.check().await.unwrap();
    assert_eq!(logs::count(&["WARN", "interrupted_inbox_messages"]), 1);
}
