//! PostgreSQL: the shared server, private nodes, and PgBouncer.

mod node;
mod pooler;
mod server;
mod shared;

pub use node::{Node, NodeOptions, Shutdown};
pub use pooler::Pooler;
pub use server::psql;
pub use shared::{Shared, url};

fn url_at(port: u16) -> String {
    format!("postgres://aftercommit@127.0.0.1:{port}/aftercommit")
}
