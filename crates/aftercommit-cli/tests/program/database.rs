//! A database private to one test, so that leftovers are visible.

use crate::service::query;

pub(crate) struct Database {
    name: String,
}

impl Database {
    pub(crate) fn new() -> Self {
        let name = format!("cli_{}", &uuid::Uuid::new_v4().simple().to_string()[..12]);
        query(&shared(), &format!("CREATE DATABASE {name}"));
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
        query(&self.url(), schemas)
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        query(&shared(), &format!("DROP DATABASE {} WITH (FORCE)", self.name));
    }
}

fn shared() -> String {
    test_servers::services::postgres::url().unwrap()
}
