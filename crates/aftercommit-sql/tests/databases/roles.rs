//! The startup check of each role, and the privileges that the manual gives it.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Fault, MessageId, StoreError};
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::InboxAdmin as _;
use aftercommit_inbox::driver::admin::Role;
use aftercommit_inbox::driver::failures::{Record, Scope};
use aftercommit_inbox::driver::retention::Prune;
use aftercommit_outbox::{Cancellation, OutboxStore as _};
use aftercommit_sql::{MySqlInbox, MySqlInboxOptions, PgInbox, PgInboxOptions};
use sqlx::mysql::MySqlConnectOptions;
use time::OffsetDateTime;
use tokio_util::sync::CancellationToken;

use crate::database::{Database, HOUR, SqlStore, billing};
use crate::harness::billing_orders;
use crate::migrations::Catalog;
use crate::producer_store::{ProducerStore, event};

const ROLES: [Role; 3] = [Role::Worker, Role::Operator, Role::Reader];
const MANUAL: &str = include_str!("../../../../docs/reference/databases.md");

on_each_database!(missing_table_is_refused_until_it_is_created_on_request, earlier_schema_is_refused);

test_support::test_modules!(#[tokio::test] [
    printed_grant_lets_each_role_start,
    migration_that_may_not_read_the_version_prints_the_workers_grant,
    grant_names_the_only_table_that_lacks_a_privilege,
    documented_grants_suffice_for_each_role,
    revoked_privilege_is_an_error,
] in {
    postgres_role: crate::database::Database::postgres().await,
    mysql_role: crate::database::Database::mysql().await,
    mariadb_role: crate::database::Database::mariadb().await,
} |test, database| {
    crate::roles::WithRoles::create_role(&database.store).await;
    test(&database.store).await;
    crate::roles::WithRoles::drop_role(&database.store).await;
    database.remove().await;
});

/// The owner's store on a server that has roles. The test's role has the name of its schema.
trait WithRoles: Catalog {
    const CREATE: &str;
    const DROP: &str;
    const REVOKE_ALL: &str;
    const GRANT_USAGE: &str;
    /// Precedes the manual's block of GRANTs.
    const HEADING: &str;
    /// Lets those statements name the tables without their schema.
    const USE_SCHEMA: &str;

    /// A new store with the role's privileges.
    async fn as_role(&self) -> Self;

    async fn create_role(&self) {
        self.execute(Self::CREATE).await;
    }

    async fn drop_role(&self) {
        self.execute(Self::DROP).await;
    }
}

impl WithRoles for PgInbox {
    const CREATE: &str = "CREATE ROLE {s}";
    const DROP: &str = "DROP OWNED BY {s}; DROP ROLE {s}";
    const REVOKE_ALL: &str = "DROP OWNED BY {s}";
    const GRANT_USAGE: &str = "GRANT USAGE ON SCHEMA {s} TO {s}";
    const HEADING: &str = "On PostgreSQL, run these statements";
    const USE_SCHEMA: &str = "SET search_path TO {s}";

    async fn as_role(&self) -> Self {
        let schema = self.schema().await.unwrap();
        let server = self.pool().connect_options().as_ref().clone().options([("role", &schema)]);
        let options = PgInboxOptions::default().schema(&schema).unwrap();
        Self::with_options(sqlx::PgPool::connect_lazy_with(server), options)
    }
}

impl WithRoles for MySqlInbox {
    const CREATE: &str = "CREATE USER {s}";
    const DROP: &str = "DROP USER {s}";
    const REVOKE_ALL: &str = "REVOKE ALL PRIVILEGES, GRANT OPTION FROM {s}";
    const GRANT_USAGE: &str = "GRANT USAGE ON {s}.* TO {s}";
    const HEADING: &str = "On MySQL and MariaDB, a grant on";
    const USE_SCHEMA: &str = "DO 0";

    async fn as_role(&self) -> Self {
        let schema = self.schema().await.unwrap();
        let owner = self.pool().connect_options();
        let server =
            MySqlConnectOptions::new().host(owner.get_host()).port(owner.get_port()).username(&schema);
        let options = MySqlInboxOptions::default().schema(&schema).unwrap();
        Self::with_options(sqlx::MySqlPool::connect_lazy_with(server), options)
    }
}

/// Returns the text of a refusal.
fn refusal<T>(result: Result<T, StoreError>) -> String {
    let error = result.err().expect("a refusal");
    assert_eq!(error.fault(), Fault::Schema, "{error:?}");
    error.to_string()
}

/// Runs the statement that a refusal ends with.
async fn follow(owner: &impl SqlStore, refusal: &str) {
    owner.execute(refusal.rsplit_once(" run ").expect(refusal).1).await;
}

async fn prune(store: &impl SqlStore) -> Result<u64, StoreError> {
    let prune = Prune::new(billing(), OffsetDateTime::now_utc() + Duration::from_hours(1));
    Ok(prune.run(store, &CancellationToken::new(), |_| {}).await?.records)
}

/// Two old records, of which a stored message needs one.
async fn fill(owner: &impl SqlStore) {
    let scope = Scope::of(&billing_orders());
    let record = Record::new(&scope, Arc::default(), MessageId::new("needed").ok());
    owner.failure_store().enqueue(&scope, &[record]).await.unwrap();
    owner.execute("INSERT INTO {s}.inbox_messages (consumer_name, message_id) VALUES ('billing', 'needed'), ('billing', 'old')").await;
}

async fn printed_grant_lets_each_role_start<S: WithRoles>(owner: &S) {
    for role in ROLES {
        owner.execute(S::REVOKE_ALL).await;
        let refused = refusal(owner.as_role().await.check_role(role).await);
        assert!(refused.contains(role.as_str()), "{refused}");
        follow(owner, &refused).await;
        owner.as_role().await.check_role(role).await.unwrap();
    }
    // A reader may not start a consumer or a relay.
    let reader = owner.as_role().await;
    let refused = refusal(reader.check().await);
    assert_eq!(refusal(reader.new_outbox().check().await), refused);
    follow(owner, &refused).await;
    let worker = owner.as_role().await;
    worker.check().await.unwrap();
    worker.new_outbox().check().await.unwrap();
}

async fn migration_that_may_not_read_the_version_prints_the_workers_grant<S: WithRoles>(owner: &S) {
    let store = owner.as_role().await;
    let refused = refusal(store.apply_migrations().await);
    assert_eq!(refusal(store.check().await), refused);
    follow(owner, &refused).await;
    let worker = owner.as_role().await;
    worker.apply_migrations().await.unwrap();
    worker.check().await.unwrap();
}

async fn grant_names_the_only_table_that_lacks_a_privilege<S: WithRoles>(owner: &S) {
    owner.execute(S::GRANT_USAGE).await;
    owner
        .execute(&owner.for_each_table("GRANT SELECT, INSERT, UPDATE, DELETE ON {s}.{t} TO {s};").await)
        .await;
    for (privilege, table) in
        [("INSERT", "inbox_pauses"), ("UPDATE", "outbox_routes"), ("DELETE", "inbox_leases")]
    {
        owner.execute(&format!("REVOKE {privilege} ON {{s}}.{table} FROM {{s}}")).await;
        let refused = refusal(owner.as_role().await.check().await);
        assert!(refused.contains(table) && refused.contains(privilege), "{refused}");
        assert_eq!(refused.matches("box_").count(), 1, "{refused}");
        follow(owner, &refused).await;
        owner.as_role().await.check().await.unwrap();
    }
}

/// The statements of the manual that grant privileges to a role, each with the test's role instead.
fn documented_grants<S: WithRoles>(role: &str) -> String {
    let (_, section) = MANUAL.split_once(S::HEADING).unwrap();
    let block = section.split("```").nth(1).unwrap().strip_prefix("sql").unwrap();
    let statements = block.split(';').filter_map(|statement| statement.rsplit_once("TO "));
    let grants: Vec<String> = statements
        .filter(|(_, grantees)| grantees.contains(&format!("shop_{role}")))
        .map(|(grant, _)| format!("{} TO {{s}}", grant.replace("shop.", "{s}.").replace("public", "{s}")))
        .collect();
    format!("{}; {}", S::USE_SCHEMA, grants.join(";"))
}

async fn documented_grants_suffice_for_each_role<S: WithRoles>(owner: &S) {
    for role in ROLES {
        owner.execute(&documented_grants::<S>(role.as_str())).await;
        owner.as_role().await.check_role(role).await.unwrap();
        owner.execute(S::REVOKE_ALL).await;
    }
    owner.execute(&documented_grants::<S>("producer")).await;
    let producer = owner.as_role().await;
    let outbox = producer.new_outbox();
    let mut tx = producer.transaction().await;
    outbox.append(&mut tx, &[event("now")]).await.unwrap();
    outbox.schedule_after(&mut tx, &[event("later")], HOUR).await.unwrap();
    assert_eq!(outbox.cancel(&mut tx, "later").await.unwrap(), Cancellation::Cancelled);
    tx.commit().await.unwrap();
}

async fn revoked_privilege_is_an_error<S: WithRoles>(owner: &S) {
    fill(owner).await;
    owner.execute(&documented_grants::<S>("worker")).await;
    let store = owner.as_role().await;
    store.check().await.unwrap();
    owner.execute(S::REVOKE_ALL).await;
    prune(&store).await.unwrap_err();
    store.pruned_through(&billing()).await.unwrap_err();
    store.retention_states(None).await.unwrap_err();
    store.consumer_control().pauses(None).await.unwrap_err();
    store.new_outbox().backlog().await.unwrap_err();
    owner.execute(&documented_grants::<S>("worker")).await;
    assert_eq!(prune(&store).await.unwrap(), 1);
}

async fn missing_table_is_refused_until_it_is_created_on_request<S: ProducerStore>(database: &Database<S>) {
    let store = &database.store;
    database.insert_records("billing", ["kept"]).await;
    for table in ["inbox_failures", "inbox_audit", "outbox_events"] {
        store.execute(&format!("DROP TABLE {{s}}.{table}")).await;
        store.apply_migrations().await.unwrap();
        let refused = refusal(store.check().await);
        assert!(refused.contains(table) && refused.contains("restore it from a backup"), "{refused}");
        assert_eq!(refusal(store.new_outbox().check().await), refused);
        assert_eq!(refusal(store.check_role(Role::Reader).await), refused);

        store.execute("DELETE FROM {s}.inbox_schema_versions").await;
        store.apply_migrations().await.unwrap();
        store.check().await.unwrap();
    }
    assert_eq!(database.entries(|_| ()).await.len(), 1);
}

async fn earlier_schema_is_refused<S: ProducerStore>(database: &Database<S>) {
    let store = &database.store;
    store
        .execute("DELETE FROM {s}.inbox_schema_versions WHERE version > 3; DROP TABLE {s}.inbox_losses")
        .await;
    for result in
        [store.check().await, store.new_outbox().check().await, store.check_role(Role::Reader).await]
    {
        let refused = refusal(result);
        assert!(refused.contains("run migrate()") && !refused.contains("backup"), "{refused}");
    }
}

#[tokio::test]
async fn postgres_rows_behind_row_level_security_are_not_taken_for_none() {
    let database = Database::postgres().await;
    let owner = &database.store;
    owner.create_role().await;
    fill(owner).await;
    owner.execute(&documented_grants::<PgInbox>("operator")).await;
    let store = owner.as_role().await;

    owner.execute("ALTER TABLE {s}.inbox_failures ENABLE ROW LEVEL SECURITY").await;
    owner.execute("CREATE POLICY some_rows ON {s}.inbox_failures USING (state = 'dead')").await;
    let refused = refusal(prune(&store).await);
    assert_eq!(refusal(store.check_role(Role::Reader).await), refused);
    refusal(store.check().await);
    follow(owner, &refused).await;
    store.check_role(Role::Reader).await.unwrap();
    assert_eq!(prune(&store).await.unwrap(), 1);
    owner.execute("CREATE POLICY no_rows ON {s}.inbox_failures AS RESTRICTIVE USING (false)").await;
    refusal(prune(&store).await);

    owner.execute("ALTER TABLE {s}.inbox_retention ENABLE ROW LEVEL SECURITY").await;
    follow(owner, &refusal(store.pruned_through(&billing()).await)).await;
    assert!(store.pruned_through(&billing()).await.unwrap().is_some());
    owner.drop_role().await;
    database.remove().await;
}

#[tokio::test]
async fn postgres_printed_policy_lets_a_writing_role_change_every_row() {
    let database = Database::postgres().await;
    let owner = &database.store;
    owner.create_role().await;
    fill(owner).await;
    owner.execute(&documented_grants::<PgInbox>("operator")).await;
    let store = owner.as_role().await;

    // A worker does not use the audit log.
    owner.execute("ALTER TABLE {s}.inbox_audit ENABLE ROW LEVEL SECURITY").await;
    store.check().await.unwrap();
    owner.execute("ALTER TABLE {s}.inbox_failures ENABLE ROW LEVEL SECURITY").await;
    for role in [Role::Reader, Role::Worker, Role::Operator] {
        follow(owner, &refusal(store.check_role(role).await)).await;
        store.check_role(role).await.unwrap();
    }
    assert_eq!(store.texts("DELETE FROM {s}.inbox_failures RETURNING state").await.len(), 1);
    owner.drop_role().await;
    database.remove().await;
}
