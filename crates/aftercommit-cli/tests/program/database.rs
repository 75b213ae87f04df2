//! A database private to one test, so that leftovers are visible.

use sqlx::{AssertSqlSafe, Connection, PgConnection};

pub(crate) const HELP: &str = "start it with `cargo xtask services up`";

pub(crate) struct Database {
    name: String,
}

impl Database {
    pub(crate) fn new() -> Self {
        let name = format!("cli_{}", &uuid::Uuid::new_v4().simple().to_string()[..12]);
        sql(&shared(), &format!("CREATE DATABASE {name}"));
        Self { name }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn url(&self) -> String {
        let url = shared();
        format!("{}/{}", &url[..url.rfind('/').unwrap()], self.name)
    }

    /// The schemas that runs have created.
    pub(crate) fn schemas(&self) -> Vec<String> {
        let schemas = "SELECT nspname::text FROM pg_namespace WHERE nspname LIKE 'aftercommit%'";
        sql(&self.url(), schemas)
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        sql(&shared(), &format!("DROP DATABASE {} WITH (FORCE)", self.name));
    }
}

fn shared() -> String {
    test_servers::services::postgres::url().unwrap()
}

pub(crate) fn sql(url: &str, text: &str) -> Vec<String> {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let connected = PgConnection::connect(url).await;
        let mut conn = connected.unwrap_or_else(|error| panic!("PostgreSQL: {error}; {HELP}"));
        let rows = sqlx::query_scalar(AssertSqlSafe(text)).fetch_all(&mut conn).await.unwrap();
        conn.close().await.unwrap();
        rows
    })
}
