//! Migrations, privileges and storage engines.

use aftercommit_conformance::driver::proxy::{Direction, Pattern};
use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::{Fault, Severity};
use aftercommit_inbox::InboxStore as _;
use aftercommit_outbox::OutboxStore as _;
use aftercommit_sql::{MySqlInbox, MySqlInboxOptions};

use super::{claimed, commit, migrated};
use crate::sandbox::mysql::{Sandbox, store_with};

on_both_servers!(
    interrupted_migration_can_be_run_again,
    application_table_is_not_mistaken_for_the_outbox,
    longest_prefix_works_in_a_new_database,
    user_with_an_escaped_password_works_after_the_printed_grant,
    non_transactional_table_of_the_application_is_reported,
);

async fn interrupted_migration_can_be_run_again(sandbox: &Sandbox) {
    let server = sandbox.server();
    let proxy =
        Proxy::start(format!("{}:{}", server.get_host(), server.get_port()).parse().unwrap()).unwrap();
    let store = store_with(server.port(proxy.addr().port()), "DO 0", MySqlInboxOptions::default());
    for statement in ["get_lock(", "`inbox_failure_keys` ("] {
        let _trigger = proxy.cut_before(Direction::ToServer, Pattern::bytes(statement));
        assert_eq!(store.migrate().await.unwrap_err().fault(), Fault::Unavailable, "{statement}");
    }
    store.migrate().await.unwrap();
    // As after a crash of the server between the two tables of the first version.
    sandbox.execute("DELETE FROM {s}.inbox_schema_versions; DROP TABLE {s}.inbox_attempts").await.unwrap();
    assert_eq!(store.check().await.unwrap_err().fault(), Fault::Schema);
    store.migrate().await.unwrap();
    store.check().await.unwrap();
}

async fn application_table_is_not_mistaken_for_the_outbox(sandbox: &Sandbox) {
    sandbox.execute("CREATE TABLE {s}.outbox_events (id integer)").await.unwrap();
    let error = sandbox.store(1).await.unwrap().migrate().await.unwrap_err();
    assert_eq!(error.fault(), Fault::Schema);
    assert!(error.to_string().contains("outbox_events; set a table prefix"), "{error}");
}

async fn longest_prefix_works_in_a_new_database(sandbox: &Sandbox) {
    let schema = format!("{}_new", sandbox.schema());
    let options = MySqlInboxOptions::default().schema(&schema).unwrap().table_prefix("P".repeat(42)).unwrap();
    let store = store_with(sandbox.server(), "DO 0", options);
    store.migrate().await.unwrap();
    store.outbox().check().await.unwrap();
    commit(&mut claimed(&store, "1").await, "1").await.unwrap();
    assert_eq!(store.schema().await.unwrap(), schema);
    sandbox.execute("DROP DATABASE {s}_new").await.unwrap();
}

async fn user_with_an_escaped_password_works_after_the_printed_grant(sandbox: &Sandbox) {
    migrated(sandbox).await;
    let create = "DROP USER IF EXISTS {s}; CREATE USER {s} IDENTIFIED BY 'p@ss'; GRANT SELECT ON {s}.inbox_schema_versions TO {s}; \
        GRANT SELECT, INSERT, DELETE ON {s}.inbox_messages TO {s}";
    sandbox.execute(create).await.unwrap();
    let (name, server) = (sandbox.schema(), sandbox.server());
    let url = format!("mysql://{name}:p%40ss@{}:{}/{name}", server.get_host(), server.get_port());
    let error = MySqlInbox::connect(&url).await.unwrap().check().await.unwrap_err();
    let grant = format!("GRANT SELECT, INSERT, UPDATE, DELETE ON `{name}`.* TO `{name}`@`%`");
    assert!(error.fault() == Fault::Schema && error.to_string().ends_with(&grant), "{error}");
    sandbox.execute(&grant).await.unwrap();
    let store = MySqlInbox::connect(&url).await.unwrap();
    store.migrate().await.unwrap();
    store.check().await.unwrap();
    commit(&mut claimed(&store, "1").await, "1").await.unwrap();
    sandbox.execute("DROP USER {s}").await.unwrap();
}

async fn non_transactional_table_of_the_application_is_reported(sandbox: &Sandbox) {
    let store = migrated(sandbox).await;
    assert_eq!(store.durability_findings().await.unwrap(), []);
    sandbox.execute("ALTER TABLE {s}.effects ENGINE = MyISAM").await.unwrap();
    let (table, finding) =
        (format!("`{}`.`effects`", sandbox.schema()), store.durability_findings().await.unwrap().remove(0));
    assert_eq!((finding.severity, &finding.place), (Severity::Warn, &format!("{table} uses MyISAM")));
    store.check().await.unwrap();
    sandbox.execute(finding.fix().trim_start_matches("run ")).await.unwrap();
    assert_eq!(store.durability_findings().await.unwrap(), []);
}
