//! The arguments of `mirror`.

use std::path::PathBuf;
use std::time::Duration;

use super::StoreArgs;
use super::duration::parse_duration;
use super::url::SecretUrl;

const EXAMPLES: &str = "\
Examples:
  aftercommit mirror check --config mirror.toml --original postgres://reader@shop-db/shop
  aftercommit mirror verify --config mirror.toml --original postgres://reader@shop-db/shop";

const CHECK_EXAMPLES: &str = "\
Examples:
  aftercommit mirror check --config mirror.toml --original postgres://reader@shop-db/shop --print publication
  aftercommit mirror check --config mirror.toml --original postgres://reader@shop-db/shop --print connector > connector.json
  aftercommit mirror check --config mirror.toml --original postgres://reader@shop-db/shop --connector connector.json

It only reads. It exits with 1 if it finds an error or a risk.";

const VERIFY_EXAMPLES: &str = "\
Examples:
  aftercommit mirror verify --config mirror.toml --original postgres://reader@shop-db/shop
  aftercommit mirror verify --config mirror.toml --original mysql://reader@shop-db/shop --source shop.shop.users --json

It exits with 1 if a copy differs, and `aftercommit status` then shows that until a later run finds no difference.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct MirrorArgs {
    #[command(subcommand)]
    pub(crate) command: MirrorCommand,
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum MirrorCommand {
    /// Name what would make a copy differ from its original, stop the connector or retain WAL, and the fix
    #[command(after_help = CHECK_EXAMPLES)]
    Check {
        #[command(flatten)]
        tables: TablesArgs,
        /// Also check this JSON file with the connector's configuration, and the publication and slot that it names
        #[arg(long, value_name = "FILE")]
        connector: Option<PathBuf>,
        /// Print a correct setup instead of checking one
        #[arg(long, value_name = "WHAT", conflicts_with_all = ["connector", "json"])]
        print: Option<Setup>,
    },
    /// Compare each copy with its original while both change, and name the rows that differ
    #[command(after_help = VERIFY_EXAMPLES)]
    Verify {
        #[command(flatten)]
        tables: TablesArgs,
        /// How long a row must differ after the mirror has applied the earlier changes that it received
        #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "30s")]
        wait: Duration,
        /// The number of rows to list for each kind of difference
        #[arg(long, value_name = "N", default_value_t = 20)]
        limit: usize,
    },
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum Setup {
    /// The SQL to run in the original's database
    Publication,
    /// The JSON to register with Kafka Connect
    Connector,
}

#[derive(Debug, clap::Args)]
pub(crate) struct TablesArgs {
    /// The mirror's config file
    #[arg(long, value_name = "FILE")]
    pub(crate) config: PathBuf,
    /// URL of the original's database, on PostgreSQL or MySQL. It is only read [env: AFTERCOMMIT_ORIGINAL_URL]
    #[arg(long, value_name = "URL")]
    pub(crate) original: Option<SecretUrl>,
    /// URL of the copy's database (default: the config file's `database`, else AFTERCOMMIT_DATABASE_URL)
    #[arg(long, value_name = "URL")]
    pub(crate) database: Option<SecretUrl>,
    /// Only the mirror of this topic or source (default: all in the config file)
    #[arg(long, value_name = "NAME")]
    pub(crate) source: Option<String>,
    /// The original table (default: the one that the events name, else the one that the source or the copy is named after)
    #[arg(long, value_name = "NAME")]
    pub(crate) table: Option<String>,
    /// Print one JSON object, also on failure
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

impl MirrorCommand {
    pub(crate) const fn tables(&self) -> &TablesArgs {
        match self {
            Self::Check { tables, .. } | Self::Verify { tables, .. } => tables,
        }
    }
}
