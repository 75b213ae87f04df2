//! The environment of a consumer soak.

use std::sync::Arc;

use super::CONSUMER;
use super::fleet::Role;
use super::servers::{Servers, query_one};
use super::subject::{Member, Subject};
use crate::database::Database;
use crate::node;

/// Adds the write order, and an index for the watcher. The index is not unique, which would hide duplicate effects.
const EFFECTS: &str = "ALTER TABLE effects ADD COLUMN number bigserial; CREATE INDEX ON effects (message_id)";

pub(super) struct Environment {
    pub(super) subject: Box<dyn Subject>,
    pub(super) servers: Arc<Servers>,
    /// Bypasses the proxy, for assertions.
    pub(super) db: Database,
}

impl Environment {
    pub(super) async fn start(subject: impl Future<Output = Box<dyn Subject>>) -> Self {
        let (subject, postgres) = tokio::join!(subject, node::postgres(""));
        let db = Database::create(&postgres.url(), "soak").await;
        db.run(EFFECTS).await;
        let servers = Arc::new(Servers::new(subject.server(), postgres));
        Self { subject, servers, db }
    }

    /// The consumer processes.
    pub(super) fn roles(&self) -> Vec<Role> {
        let database = self.servers.proxied(&self.db);
        let (url, schema) = (database.url(), database.schema());
        let members = self.subject.members().into_iter().enumerate();
        let role = |(number, member): (usize, Member)| {
            let args = ["consumer", &url, schema, &member.url, CONSUMER, &member.source];
            Role { name: format!("consumer-{number}"), command: args.map(str::to_owned).to_vec() }
        };
        members.map(role).collect()
    }

    /// The number of effects; `None` while PostgreSQL is unavailable.
    pub(super) async fn applied(&self) -> Option<usize> {
        let (count,): (i64,) = query_one(&self.db, "SELECT count(*) FROM effects").await?;
        usize::try_from(count).ok()
    }
}
