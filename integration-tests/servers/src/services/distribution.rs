//! Which builds of RabbitMQ, PostgreSQL and MySQL the tests run on.

use crate::conda;
use crate::error::{Error, Result};

/// Where RabbitMQ, PostgreSQL and MySQL come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Distribution {
    /// The current versions: [`conda::SERVERS`] and [`conda::MYSQL`].
    CondaForge,
    /// The system packages: RabbitMQ 3.10, PostgreSQL 15 and, in place of MySQL, MariaDB 10.11 on Debian 12.
    Debian,
}

impl Distribution {
    /// Reads `AFTERCOMMIT_SERVERS`. The default is conda-forge where it is available.
    ///
    /// # Errors
    ///
    /// When the variable has an unknown value.
    pub fn from_env() -> Result<Self> {
        let setting = std::env::var_os("AFTERCOMMIT_SERVERS").unwrap_or_default();
        Self::choose(&setting.to_string_lossy(), conda::SERVERS.is_available())
    }

    fn choose(setting: &str, has_conda: bool) -> Result<Self> {
        match (setting, has_conda) {
            ("conda-forge", _) | ("", true) => Ok(Self::CondaForge),
            ("debian", _) | ("", false) => Ok(Self::Debian),
            _ => Err(Error::new(format!(
                "unknown value AFTERCOMMIT_SERVERS={setting}: use conda-forge (current versions) or debian (old versions)"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explicit_setting_overrides_detection() {
        assert_eq!(Distribution::choose("", true).unwrap(), Distribution::CondaForge);
        assert_eq!(Distribution::choose("", false).unwrap(), Distribution::Debian);
        assert_eq!(Distribution::choose("debian", true).unwrap(), Distribution::Debian);
        assert_eq!(Distribution::choose("conda-forge", false).unwrap(), Distribution::CondaForge);
    }

    #[test]
    fn unknown_value_error_lists_the_valid_values() {
        let text = Distribution::choose("old", true).unwrap_err().to_string();
        assert!(text.contains("=old") && text.contains("conda-forge") && text.contains("debian"), "{text}");
    }
}
