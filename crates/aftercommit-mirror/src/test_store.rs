//! A store in a schema of its own on a shared server.

/// Awaits `$body`, and then drops the schema.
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

pub(super) use on_server;
