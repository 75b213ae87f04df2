//! The options of `relay` and `consume` as long-running processes.

use std::time::Duration;

use super::duration::parse_duration;

const HEADING: &str = "Service options";

#[derive(Debug, clap::Args)]
pub(crate) struct ServiceArgs {
    /// Serve /metrics, /healthz and /readyz on this address, such as 127.0.0.1:9464, over HTTP without authentication
    #[arg(long, value_name = "ADDR", help_heading = HEADING)]
    pub(crate) listen: Option<String>,
    /// The format of stderr; `json` prints one object per line
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t, help_heading = HEADING)]
    pub(crate) log_format: LogFormat,
    /// At startup, wait at most this long, such as 2m or 0s, for a broker or database that is not up yet (default: indefinitely)
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = HEADING)]
    #[arg(num_args = 0..=1, default_missing_value = "36500d")]
    pub(crate) wait: Option<Duration>,
    /// Exit as soon as this process is no longer the parent, so that an application which is killed leaves nothing running
    #[arg(long, value_name = "PID", help_heading = HEADING)]
    pub(crate) parent: Option<u32>,
}

#[derive(Clone, Copy, Debug, Default, clap::ValueEnum)]
pub(crate) enum LogFormat {
    #[default]
    Text,
    Json,
}
