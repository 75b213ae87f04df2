//! MySQL and MariaDB: the shared servers and private nodes.

mod flavor;
mod node;
mod server;
mod shared;

pub use flavor::Flavor;
pub use node::{Node, NodeOptions};
pub use shared::url;

fn url_at(port: u16) -> String {
    format!("mysql://aftercommit@127.0.0.1:{port}/aftercommit")
}
