//! URLs, and whether the command line or a variable has them.

use crate::error::CliError;

pub(crate) const BROKER: UrlSetting = UrlSetting { option: "--broker", variable: "AFTERCOMMIT_BROKER_URL" };
pub(crate) const DATABASE: UrlSetting =
    UrlSetting { option: "--database", variable: "AFTERCOMMIT_DATABASE_URL" };
/// The other one of two.
pub(crate) const WITH: UrlSetting = UrlSetting { option: "--with", variable: "AFTERCOMMIT_WITH_URL" };

/// The two names of one setting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UrlSetting {
    option: &'static str,
    variable: &'static str,
}

/// A URL. It may have a password in it: no `Debug`.
pub(crate) struct UrlArg {
    pub(crate) url: String,
    /// What the URL is the value of.
    name: &'static str,
}

impl UrlSetting {
    /// The URL that was given; an empty variable counts as none.
    pub(crate) fn given(self, option: Option<&str>) -> Result<Option<UrlArg>, CliError> {
        let Some(url) = option else {
            return self.read_variable();
        };
        if url.is_empty() {
            return Err(CliError::Usage(format!("{} is empty: write a URL, or leave it out", self.option)));
        }
        Ok(Some(UrlArg { url: url.to_owned(), name: self.option }))
    }

    fn read_variable(self) -> Result<Option<UrlArg>, CliError> {
        let Some(url) = std::env::var_os(self.variable).filter(|url| !url.is_empty()) else {
            return Ok(None);
        };
        let url = url.into_string();
        let url = url.map_err(|_| CliError::Usage(format!("the variable {} is not UTF-8", self.variable)))?;
        Ok(Some(UrlArg { url, name: self.variable }))
    }

    /// For an error: that nobody has said it.
    fn missing(self, which: &str) -> CliError {
        CliError::Usage(format!("{which} say {} URL, or set the variable {}", self.option, self.variable))
    }

    pub(crate) fn or(self, option: Option<&str>, default: &str) -> Result<UrlArg, CliError> {
        let given = self.given(option)?;
        Ok(given.unwrap_or_else(|| UrlArg { url: default.to_owned(), name: self.option }))
    }

    /// For an error: that the value is not on the command line.
    pub(crate) fn note(self, option: Option<&str>) -> Option<String> {
        let set = std::env::var_os(self.variable).is_some_and(|url| !url.is_empty());
        let Self { option: name, variable } = self;
        (option.is_none() && set).then(|| format!("the value of {name} is that of the variable {variable}"))
    }

    /// The URL, which must be given, if a look at it alone finds nothing; `which` asks for it.
    pub(crate) fn required<T, E: Into<CliError>>(
        self,
        option: Option<&str>,
        which: &str,
        check: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<String, CliError> {
        self.given(option)?.ok_or_else(|| self.missing(which))?.checked(check)
    }
}

impl UrlArg {
    /// The URL, if a look at it alone finds nothing; what is wrong with it is said with the name of what it is the value
    /// of.
    pub(crate) fn checked<T, E: Into<CliError>>(
        self,
        check: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<String, CliError> {
        match check(&self.url).map_err(Into::into) {
            Ok(_) => Ok(self.url),
            Err(CliError::Usage(what)) => Err(CliError::Usage(format!("{}: {what}", self.name))),
            Err(error) => Err(error),
        }
    }
}
