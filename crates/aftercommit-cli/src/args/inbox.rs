//! `inbox` and what can be said to it.

use aftercommit_lab::LabError;
use clap::Subcommand;

use super::place;

const EXAMPLES: &str = "\
Examples:
  aftercommit inbox reconcile --database sqlite:shop.db --keys \"SELECT id FROM orders\" --with sqlite:stock.db --with-keys \"SELECT order_id FROM reservations\"";
const RECONCILE_EXAMPLES: &str = "\
Examples:
  aftercommit inbox reconcile --database postgres://shop@127.0.0.1:25432/shop --keys \"SELECT id FROM orders WHERE created_at < now() - interval '1 hour'\" --with postgres://stock@127.0.0.1:25432/stock --with-keys \"SELECT order_id FROM reservations UNION ALL SELECT order_id FROM rejections\"
  aftercommit inbox reconcile --database sqlite:shop.db --keys \"SELECT id FROM orders\" --with sqlite:stock.db --with-keys \"SELECT order_id FROM reservations\" --json

Keys are compared as text, byte by byte: cast them where the two sides write them differently. The databases sort them, so there may be
any number. UNION ALL keeps what is there twice, UNION hides it. What is on its way is a difference too, and is gone a moment later.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct InboxArgs {
    #[command(subcommand)]
    pub(crate) command: InboxCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum InboxCommand {
    /// Compare two services' databases by a business key: what has one of them and not the other, and what is there twice
    #[command(after_help = RECONCILE_EXAMPLES)]
    Reconcile(ReconcileArgs),
}

#[derive(clap::Args)]
pub(crate) struct ReconcileArgs {
    /// The first database, usually the producing service's: `postgres://user:password@host:port/database` or `sqlite:FILE`
    /// [env: AFTERCOMMIT_DATABASE_URL]
    #[arg(long, value_name = "URL")]
    database: Option<String>,
    /// A query for its keys: one column, one row for each time that something happened. It can only read
    #[arg(long, value_name = "SQL")]
    pub(crate) keys: String,
    /// The second database, usually the consuming service's [env: AFTERCOMMIT_WITH_URL]
    #[arg(long, value_name = "URL")]
    with: Option<String>,
    /// A query for its keys
    #[arg(long, value_name = "SQL")]
    pub(crate) with_keys: String,
    /// The schema of the first one's outbox, which is asked for what has not left (PostgreSQL; default: from the `search_path`)
    #[arg(long, value_name = "NAME")]
    pub(crate) schema: Option<String>,
    /// The most keys of each kind to name
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub(crate) limit: usize,
    /// Print one JSON object, also when it fails
    #[arg(long)]
    pub(crate) json: bool,
}

impl ReconcileArgs {
    /// The URLs of both, if a look at them finds nothing.
    pub(crate) fn databases(
        &self,
        check: impl Fn(&str) -> Result<(), LabError>,
    ) -> Result<[String; 2], LabError> {
        let first = place::DATABASE.needed(self.database.as_deref(), "which database?", &check)?;
        let second = place::WITH.needed(self.with.as_deref(), "with which database?", &check)?;
        Ok([first, second])
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let first = place::DATABASE.note(self.database.as_deref());
        first.into_iter().chain(place::WITH.note(self.with.as_deref())).collect()
    }
}

impl std::fmt::Debug for ReconcileArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Not the URLs: they may have passwords in them.
        f.debug_struct("ReconcileArgs").field("keys", &self.keys).finish_non_exhaustive()
    }
}
