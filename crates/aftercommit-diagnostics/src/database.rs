//! The databases, and the URL schemes that select them.

use aftercommit::core::ConfigError;

use crate::urls::{UrlError, unsupported};

/// A database that aftercommit supports, whether or not it is in this build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DatabaseKind {
    /// PostgreSQL.
    Postgres,
    /// MySQL or MariaDB.
    MySql,
    /// SQLite.
    Sqlite,
}

const SCHEMES: [(&str, DatabaseKind); 5] = [
    ("postgres", DatabaseKind::Postgres),
    ("postgresql", DatabaseKind::Postgres),
    ("mysql", DatabaseKind::MySql),
    ("mariadb", DatabaseKind::MySql),
    ("sqlite", DatabaseKind::Sqlite),
];

impl DatabaseKind {
    /// Returns the database that a URL's scheme selects.
    ///
    /// # Errors
    /// If the scheme is unsupported.
    pub fn of(url: &str) -> Result<Self, UrlError> {
        // Text without a colon may be a password, so it is not quoted.
        let scheme = url.split_once(':').map_or("", |(scheme, _)| scheme);
        let found = SCHEMES.iter().find(|(name, _)| *name == scheme);
        found
            .map(|(_, kind)| *kind)
            .ok_or_else(|| unsupported("database", scheme, &SCHEMES.map(|(name, _)| name)))
    }

    /// Its name in reports, which is also its Cargo feature.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::MySql => "mysql",
            Self::Sqlite => "sqlite",
        }
    }

    /// Returns an identifier as its SQL writes it.
    #[must_use]
    pub fn quote(self, name: &str) -> String {
        let mark = if self == Self::MySql { "`" } else { "\"" };
        format!("{mark}{}{mark}", name.replace(mark, &mark.repeat(2)))
    }

    /// The function that validates its URLs, if it is in this build.
    fn validator(self) -> Result<Validator, UrlError> {
        match self {
            #[cfg(feature = "postgres")]
            Self::Postgres => Ok(|url| aftercommit::sql::driver::postgres_server(url).map(drop)),
            #[cfg(feature = "mysql")]
            Self::MySql => Ok(|url| aftercommit::sql::driver::mysql_server(url).map(drop)),
            #[cfg(feature = "sqlite")]
            Self::Sqlite => Ok(|url| aftercommit::sql::driver::sqlite_file(url).map(drop)),
            #[allow(unreachable_patterns, reason = "a build may have every database")]
            _ => Err(UrlError::NotCompiled(self.name())),
        }
    }
}

type Validator = fn(&str) -> Result<(), ConfigError>;

/// Validates a database URL, and returns the database's [name](DatabaseKind::name).
///
/// # Errors
/// If any part of the URL is invalid, or the database is not in this build.
pub fn check_database_url(url: &str) -> Result<&'static str, UrlError> {
    let kind = DatabaseKind::of(url)?;
    kind.validator()?(url).map(|()| kind.name()).map_err(|error| UrlError::Invalid(error.to_string()))
}

/// Returns the database's [name](DatabaseKind::name), judging by the scheme alone.
///
/// # Errors
/// If the scheme is unsupported, or the database is not in this build.
pub fn database_kind(url: &str) -> Result<&'static str, UrlError> {
    let kind = DatabaseKind::of(url)?;
    kind.validator().map(|_| kind.name())
}
