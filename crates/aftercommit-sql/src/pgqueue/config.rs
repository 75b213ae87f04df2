//! The broker's URL.

use std::time::Duration;

use aftercommit_core::driver::settings::{at_most, decoded, query_pairs};
use aftercommit_core::{ConfigError, Secret};
use aftercommit_queue::Settings;

use super::client::MAX_IDLE_IN_TRANSACTION;
use crate::PgInboxOptions;
use crate::url::PgUrl;

/// Sources, publishers and checks share them, each for one short statement at a time.
const CONNECTIONS: u32 = 5;

/// The default lease. It ends the wait for a frozen process, or for a killed one behind a pooler.
const VISIBILITY: Duration = Duration::from_secs(10);

/// A body travels in hexadecimal, and PostgreSQL limits a statement to 1 GiB.
const MAX_MESSAGE_SIZE: usize = 128 << 20;

/// The server and settings of a broker in PostgreSQL.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// Without the broker's own keys.
    pub(super) url: Secret,
    pub(super) options: PgInboxOptions,
    pub(super) settings: Settings,
}

impl Config {
    /// Parses a URL such as `postgres://app@localhost/shop?schema=queue`.
    ///
    /// It takes the query keys of [`PgInbox::connect`](crate::PgInbox::connect), and also `visibility` (seconds), `poll`,
    /// `publish_deadline` (milliseconds), `max_message_size` (bytes) and
    /// [`allow_unsafe_setting`](PgInboxOptions::allow_unsafe_setting).
    ///
    /// # Errors
    /// [`ConfigError`] if the URL is invalid. It never contains the password.
    pub fn new(url: &str) -> Result<Self, ConfigError> {
        // The broker selects its schema in each transaction, which also works behind a pooler.
        let is_own =
            |key: &str| ["schema", "allow_unsafe_setting"].contains(&key) || Settings::KEYS.contains(&key);
        let (server, query) = url.split_once('?').unwrap_or((url, ""));
        let others = query.split('&').filter(|pair| !is_own(pair.split('=').next().unwrap_or_default()));
        let url = format!("{server}?{}", Vec::from_iter(others).join("&"));
        PgUrl::parse(&url)?;
        let mut options = PgInboxOptions::default()
            .pool_size(CONNECTIONS)?
            .idle_in_transaction_timeout(MAX_IDLE_IN_TRANSACTION)?;
        let mut settings = Settings::default();
        settings.set_visibility(VISIBILITY)?;
        for (key, value) in query_pairs(query).filter(|(key, _)| is_own(key)) {
            let invalid =
                |reason: &str| ConfigError::Invalid { what: "the PostgreSQL URL", reason: reason.to_owned() };
            let value = decoded(value).map_err(invalid)?;
            match key {
                "schema" => options = options.schema(value)?,
                "allow_unsafe_setting" => options = options.allow_unsafe_setting(&value)?,
                _ => drop(settings.set(key, &value)?),
            }
        }
        at_most(settings.max_message_size, "the maximum message size in bytes", MAX_MESSAGE_SIZE)?;
        Ok(Self { url: Secret::new(url), options, settings })
    }

    /// For the lab: the URL without the broker's own keys. It may contain a password.
    #[doc(hidden)]
    #[must_use]
    pub fn server_url(&self) -> &str {
        self.url.expose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_keys_are_taken_and_the_others_reach_the_driver() {
        let config =
            Config::new("postgres://a:b@h/db?visibility=7&sslmode=require&schema=queue&pgbouncer=true")
                .unwrap();
        assert_eq!(config.url.expose(), "postgres://a:b@h/db?sslmode=require&pgbouncer=true");
        assert_eq!(config.settings.visibility, Duration::from_secs(7));
        assert_eq!(config.options.schema.unwrap().as_str(), "queue");
    }

    #[test]
    fn errors_and_debug_name_the_key_but_no_password() {
        for (query, expected) in [
            ("visibilty=3", "visibilty"),
            ("poll=0", "must not be 0"),
            ("schema=a-b", "schema name"),
            ("max_message_size=200000000", "maximum"),
            ("allow_unsafe_setting=fsnyc", "fsync"),
        ] {
            let error = Config::new(&format!("postgres://app:hunter2@h/db?{query}")).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
        assert!(!format!("{:?}", Config::new("postgres://app:hunter2@h/db").unwrap()).contains("hunter2"));
    }
}
