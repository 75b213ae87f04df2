//! The shared MariaDB server, which only the full tier installs. Private nodes are in [`mysql`](super::mysql).

use super::mysql::Flavor;
use crate::error::Result;

/// The shared server's URL: `AFTERCOMMIT_MARIADB_URL`, or that of the server from `cargo xtask services up mariadb`.
pub fn url() -> Result<String> {
    Flavor::MariaDb.url()
}
