//! `--config` and `--database`, which the commands share.

use std::path::PathBuf;

use aftercommit_diagnostics::command::CommandError;

use super::StoreArgs;
use super::url::{self, SecretUrl};
use crate::config::{Config, required_database_url};

/// The arguments of the commands that concern a whole database.
#[derive(Debug, clap::Args)]
pub(crate) struct DatabaseArgs {
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    /// Print one JSON object, also on failure
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

impl DatabaseArgs {
    /// Returns the database's URL, and takes the schema from the config file.
    pub(crate) fn resolve(&mut self) -> Result<String, CommandError> {
        let (url, config) = self.connection.resolve()?;
        self.store = self.store.with_config(config.as_ref());
        Ok(url)
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct ConnectionArgs {
    /// A config file of `consume`, which supplies the URLs and the schema. An option overrides the file, and the file overrides the environment
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Database URL: `postgres://user:password@host:port/database`, `mysql://…` or `sqlite:FILE` [env: AFTERCOMMIT_DATABASE_URL]
    #[arg(long, value_name = "URL")]
    pub(crate) database: Option<SecretUrl>,
}

impl ConnectionArgs {
    /// Reads the config file, if one is given.
    pub(crate) fn load(&self) -> Result<Option<Config>, CommandError> {
        self.load_for(None)
    }

    /// The same for a command with `--broker`, which decides the sources of the file's topics.
    pub(crate) fn load_for(&self, broker: Option<&str>) -> Result<Option<Config>, CommandError> {
        self.config.as_deref().map(|path| Config::load(path, broker, self.database.as_deref())).transpose()
    }

    /// The database's URL, which is required, and the config file.
    pub(crate) fn resolve(&self) -> Result<(String, Option<Config>), CommandError> {
        let config = self.load()?;
        Ok((required_database_url(self.database.as_deref(), config.as_ref())?, config))
    }

    /// For an error report: whether the database's URL came from the environment. With a file, it may not have.
    pub(super) fn notes(&self) -> Vec<String> {
        Vec::from_iter(url::DATABASE.note(self.database.as_deref()).filter(|_| self.config.is_none()))
    }

    /// The same for a command that also has `--broker`.
    pub(super) fn notes_with_broker(&self, option: Option<&str>) -> Vec<String> {
        url::BROKER.note(option).filter(|_| self.config.is_none()).into_iter().chain(self.notes()).collect()
    }
}
