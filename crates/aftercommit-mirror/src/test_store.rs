//! A store in a temporary file, or in a schema of its own on a shared server.

/// The file is deleted with the folder.
#[cfg(feature = "sqlite")]
pub(super) async fn sqlite() -> (aftercommit::sql::SqliteInbox, tempfile::TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let store =
        aftercommit::sql::SqliteInbox::open(folder.path().join("a.db"), Default::default()).await.unwrap();
    (store, folder)
}

/// Awaits `$body`, and then drops the schema.
#[cfg(any(feature = "postgres", feature = "mysql"))]
macro_rules! on_server {
    (Postgres, $($rest:tt)*) => {
        on_server!(@ PgInbox, PgInboxOptions, test_servers::services::postgres::url(), "CASCADE", $($rest)*)
    };
    ($flavor:ident, $($rest:tt)*) => {
        on_server!(@ MySqlInbox, MySqlInboxOptions, test_servers::services::mysql::Flavor::$flavor.url(), "", $($rest)*)
    };
    (@ $inbox:ident, $options:ident, $url:expr, $cascade:literal, |$store:ident, $schema:ident| $body:expr) => {{
        let $schema = format!("cli_{}", uuid::Uuid::new_v4().simple());
        let options = aftercommit::sql::$options::default().schema(&$schema).unwrap();
        let $store = aftercommit::sql::$inbox::connect_with(&$url.unwrap(), options).await.unwrap();
        $body.await;
        let drop = sqlx::AssertSqlSafe(format!("DROP SCHEMA {} {}", $schema, $cascade));
        sqlx::raw_sql(drop).execute($store.pool()).await.unwrap();
    }};
}

#[cfg(any(feature = "postgres", feature = "mysql"))]
pub(super) use on_server;
