//! Declares the config files' sources after a migration, if the broker's URL is available.

use aftercommit_diagnostics::command::CommandError;

use super::common;
use crate::config::process::shared;
use crate::config::{Config, broker_url, missing_url, previous_broker_url};
use crate::consume::{BrokerUrls, declare_sources};
use crate::database::Database;
use crate::{exit, output};

/// The brokers of the files. No `Debug`, because the URLs may contain passwords.
pub(super) enum Brokers {
    Known(BrokerUrls),
    /// A migration may run without the secrets of a broker.
    Incomplete {
        current: Option<String>,
        cause: CommandError,
    },
}

impl Brokers {
    pub(super) fn current(&self) -> Option<&str> {
        match self {
            Self::Known(urls) => Some(&urls.current),
            Self::Incomplete { current, .. } => current.as_deref(),
        }
    }
}

/// Refuses files of different brokers. An invalid URL fails only if the option gives it, its broker has tables, or another
/// file's is valid.
pub(super) fn brokers(option: Option<&str>, configs: &[&Config]) -> Result<Brokers, CommandError> {
    let is_required = option.is_some()
        || configs
            .iter()
            .any(|it| it.has_broker_in_postgres() || matches!(broker_url(None, Some(it)), Ok(Some(_))));
    let current = match common(configs, "broker", |config| broker_url(option, config)) {
        Ok(Some(url)) => url,
        Ok(None) => return Ok(Brokers::Incomplete { current: None, cause: missing_url("broker") }),
        Err(error) if is_required => return Err(error),
        Err(cause) => return Ok(Brokers::Incomplete { current: None, cause }),
    };
    let previous_url = |config: &Config| previous_broker_url(None, Some(config));
    if let Some(cause) = configs.iter().find_map(|config| previous_url(config).err()) {
        return Ok(Brokers::Incomplete { current: Some(current), cause });
    }
    Ok(Brokers::Known(BrokerUrls { current, previous: shared(configs, "previous_broker", previous_url)? }))
}

pub(super) async fn declare(
    database: &Database,
    brokers: Brokers,
    configs: Vec<Config>,
) -> Result<u8, CommandError> {
    let (declared, skipped): (Vec<_>, Vec<_>) = configs.into_iter().partition(|config| config.declare);
    skip(&skipped, "it has declare = false");
    match brokers {
        Brokers::Known(urls) if !declared.is_empty() => {
            let done = declare_sources(database, &urls, declared).await;
            done.inspect_err(|_| {
                output::err("the database is migrated, but the declaration has failed; run the command again after the fix");
            })
        }
        Brokers::Known(_) => Ok(exit::OK),
        Brokers::Incomplete { cause, .. } => {
            skip(&declared, cause);
            Ok(exit::OK)
        }
    }
}

/// Reports that these files' sources are not declared.
pub(super) fn skip(configs: &[Config], reason: impl std::fmt::Display) {
    for config in configs {
        output::out(format!("declared nothing for {}: {reason}", config.file));
    }
}
