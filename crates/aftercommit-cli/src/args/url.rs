//! URLs that come from an option or an environment variable.

use aftercommit_diagnostics::command::CommandError;

pub(crate) const BROKER: UrlSetting = UrlSetting { option: "--broker", variable: "AFTERCOMMIT_BROKER_URL" };
/// The broker that `consume` or `relay` moves from.
pub(crate) const PREVIOUS_BROKER: UrlSetting =
    UrlSetting { option: "--previous-broker", variable: "AFTERCOMMIT_PREVIOUS_BROKER_URL" };
pub(crate) const DATABASE: UrlSetting =
    UrlSetting { option: "--database", variable: "AFTERCOMMIT_DATABASE_URL" };
/// The second database of `inbox reconcile`.
pub(crate) const WITH: UrlSetting = UrlSetting { option: "--with", variable: "AFTERCOMMIT_WITH_URL" };
/// The original's database of `mirror`.
pub(crate) const ORIGINAL: UrlSetting =
    UrlSetting { option: "--original", variable: "AFTERCOMMIT_ORIGINAL_URL" };

/// The value of a URL option. `Debug` omits it, because it may contain a password.
#[derive(Clone)]
pub(crate) struct SecretUrl(String);

impl From<String> for SecretUrl {
    fn from(url: String) -> Self {
        Self(url)
    }
}

impl std::ops::Deref for SecretUrl {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Debug for SecretUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("<redacted>")
    }
}

/// An option and the environment variable that it falls back to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UrlSetting {
    option: &'static str,
    variable: &'static str,
}

/// A URL and its origin. No `Debug`, because the URL may contain a password.
pub(crate) struct UrlArg {
    pub(crate) url: String,
    /// The option or variable that supplied the URL.
    name: &'static str,
}

impl UrlSetting {
    /// The URL, if one was given. An empty variable counts as unset.
    pub(crate) fn given(self, option: Option<&str>) -> Result<Option<UrlArg>, CommandError> {
        let Some(url) = option else {
            return self.read_variable();
        };
        if url.is_empty() {
            return Err(CommandError::Usage(format!(
                "{} is empty; pass a URL or omit the option",
                self.option
            )));
        }
        Ok(Some(UrlArg { url: url.to_owned(), name: self.option }))
    }

    fn read_variable(self) -> Result<Option<UrlArg>, CommandError> {
        let Some(url) = std::env::var_os(self.variable).filter(|url| !url.is_empty()) else {
            return Ok(None);
        };
        let url = url.into_string();
        let url = url.map_err(|_| CommandError::Usage(format!("{} is not valid UTF-8", self.variable)))?;
        Ok(Some(UrlArg { url, name: self.variable }))
    }

    /// A note for error reports if the URL comes from the variable.
    pub(crate) fn note(self, option: Option<&str>) -> Option<String> {
        let set = std::env::var_os(self.variable).is_some_and(|url| !url.is_empty());
        let Self { option: name, variable } = self;
        (option.is_none() && set).then(|| format!("note: {name} was taken from {variable}"))
    }

    /// The validated URL, which must be given.
    pub(crate) fn required<T, E: Into<CommandError>>(
        self,
        option: Option<&str>,
        check: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<String, CommandError> {
        let missing =
            || CommandError::Usage(format!("missing URL; pass {} URL or set {}", self.option, self.variable));
        self.given(option)?.ok_or_else(missing)?.checked(check)
    }
}

impl UrlArg {
    /// Validates the URL. A usage error is prefixed with the option or variable that supplied it.
    pub(crate) fn checked<T, E: Into<CommandError>>(
        self,
        check: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<String, CommandError> {
        match check(&self.url).map_err(Into::into) {
            Ok(_) => Ok(self.url),
            Err(CommandError::Usage(what)) => Err(CommandError::Usage(format!("{}: {what}", self.name))),
            Err(error) => Err(error),
        }
    }
}
