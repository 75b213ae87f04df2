//! The arguments of `console`.

use std::path::PathBuf;
use std::time::Duration;

#[cfg(feature = "console")]
use aftercommit::console::PathPrefix;

use super::duration::parse_duration;
use super::{ConnectionArgs, StoreArgs};

/// The option is still accepted, so that the error names the missing feature.
#[cfg(not(feature = "console"))]
type PathPrefix = String;

const EXAMPLES: &str = "\
Examples:
  aftercommit console --database postgres://app@localhost/shop
  aftercommit console --config stock.toml --read-only
  aftercommit console --config stock.toml --listen 0.0.0.0:8740 --credentials users.txt --allow-host console.shop.internal

Without credentials it listens only on loopback, and prints a link with a random token.
/healthz and /readyz need no credential. With --config, the doctor page also checks the broker.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ConsoleArgs {
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    /// The address to listen on (default: 127.0.0.1:8740, or a free port if that is taken). Beyond loopback it needs credentials
    #[arg(long, value_name = "ADDR")]
    pub(crate) listen: Option<String>,
    /// A file with one NAME:PASSWORD per line, for HTTP basic authentication [env, with the file's content: AFTERCOMMIT_CONSOLE_CREDENTIALS]
    #[arg(long, value_name = "FILE")]
    pub(crate) credentials: Option<PathBuf>,
    /// Also accept requests for this host name, besides localhost and IP addresses (repeatable)
    #[arg(long, value_name = "NAME", value_parser = parse_host)]
    pub(crate) allow_host: Vec<String>,
    /// Serve the console under this path, such as /ops, for a proxy that does not remove it
    #[arg(long, value_name = "PATH")]
    pub(crate) path_prefix: Option<PathPrefix>,
    /// Refuse every change
    #[arg(long)]
    pub(crate) read_only: bool,
    /// How long the inbox keeps its records; a replay keeps older dead letters unless told otherwise (default: the config file's
    /// `retention`, else 7d)
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) retention: Option<Duration>,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

fn parse_host(text: &str) -> Result<String, &'static str> {
    let is_valid = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:".contains(c));
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected a host name without a scheme or wildcard, such as console.shop.internal")
}
