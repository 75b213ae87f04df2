//! A virtual host and a database private to one test, so that leftovers are visible.

use test_servers::services::rabbitmq::operator;

use crate::database::Database;
use crate::service::HELP;

pub(crate) struct Servers {
    database: Database,
}

impl Servers {
    pub(crate) fn new() -> Self {
        let database = Database::new();
        operator().unwrap().create_vhost(database.name()).expect(HELP);
        Self { database }
    }

    pub(crate) fn broker(&self) -> String {
        let url = test_servers::services::rabbitmq::url().unwrap();
        let host = url.find("://").map_or(0, |at| at + 3);
        let end = url[host..].find('/').map_or(url.len(), |at| host + at);
        format!("{}/{}", &url[..end], self.database.name())
    }

    pub(crate) fn database(&self) -> String {
        self.database.url()
    }

    /// Queues, exchanges that are not built in, and schemas of runs.
    pub(crate) fn resources(&self) -> Vec<String> {
        let names = |kind: &str| -> Vec<String> {
            let all = operator().unwrap().get(&format!("{kind}/{}", self.database.name())).expect(HELP);
            let all = all.as_array().unwrap().iter().map(|one| one["name"].as_str().unwrap().to_owned());
            all.filter(|name| !name.is_empty() && !name.starts_with("amq.")).collect()
        };
        [names("queues"), names("exchanges"), self.database.schemas()].concat()
    }

    pub(crate) fn assert_clean(&self) {
        assert_eq!(self.resources(), Vec::<String>::new(), "left behind");
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        operator().unwrap().delete_vhost(self.database.name()).expect(HELP);
    }
}
