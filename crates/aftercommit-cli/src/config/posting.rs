//! The settings of a config file whose routes `post` their messages.

use std::time::Duration;

use aftercommit_statements::Location;

use crate::args::url::SecretUrl;

/// The library's default in lease mode.
#[cfg(feature = "config")]
pub(super) const DEFAULT_LANES: usize = 16;

/// A text that may have secrets and environment variables, with its place in the file. The variables are read only when the endpoint is
/// needed, because `publish` may lack them.
pub(super) type Template = (SecretUrl, Location);

#[derive(Clone, Debug)]
#[cfg_attr(not(feature = "http"), expect(dead_code))]
pub(crate) struct Posting {
    pub(crate) verifies: bool,
    pub(crate) lease: Option<Duration>,
    /// Whether a single message is sent as a batch of one.
    pub(crate) has_batch_format: bool,
    /// By route. `None` for one that skips its messages.
    pub(super) targets: Vec<Option<Target>>,
}

#[derive(Clone, Debug)]
#[cfg_attr(not(feature = "http"), expect(dead_code))]
pub(super) struct Target {
    pub(super) url: Template,
    pub(super) is_external: bool,
    pub(super) timeout: Option<(Duration, Location)>,
    pub(super) secrets: Vec<Template>,
    pub(super) headers: Vec<(String, Template)>,
}

impl Posting {
    /// States at startup which guarantee is in force.
    pub(crate) const fn describe(&self) -> &'static str {
        if self.verifies {
            "guarantee: each message takes effect once; it is acknowledged only after the application has committed its inbox record"
        } else {
            "guarantee: at least once, because verify = false; the application may get a message again, with the same Idempotency-Key"
        }
    }
}

#[cfg(feature = "http")]
pub(crate) mod endpoints {
    use std::collections::HashMap;

    use aftercommit::http::Endpoint;
    use aftercommit_diagnostics::command::CommandError;
    use aftercommit_statements::Location;

    use super::{Duration, Posting, Target};
    use crate::config::environment::{expand_name, expand_url, has_variable_without_braces};

    /// Routes with the same settings have the same endpoint, so that they share its connections and batches.
    #[derive(Clone, Default)]
    pub(crate) struct Endpoints {
        pub(crate) distinct: Vec<Endpoint>,
        /// An index for each route, or `None` if that skips its messages.
        pub(crate) of_routes: Vec<Option<usize>>,
    }

    impl Endpoints {
        pub(crate) fn of_route(&self, route: usize) -> Option<&Endpoint> {
            self.of_routes[route].map(|index| &self.distinct[index])
        }
    }

    /// A [`Target`] without its places in the file.
    #[derive(PartialEq, Eq, Hash)]
    struct Settings<'a> {
        url: &'a str,
        is_external: bool,
        timeout: Option<Duration>,
        secrets: Vec<&'a str>,
        headers: Vec<(&'a str, &'a str)>,
    }

    impl Posting {
        pub(crate) fn endpoints(&self) -> Result<Endpoints, CommandError> {
            let mut endpoints = Endpoints::default();
            let mut known = HashMap::new();
            for target in &self.targets {
                let Some(target) = target else {
                    endpoints.of_routes.push(None);
                    continue;
                };
                let index = *known.entry(target.settings()).or_insert(endpoints.distinct.len());
                if index == endpoints.distinct.len() {
                    endpoints.distinct.push(target.endpoint()?);
                }
                endpoints.of_routes.push(Some(index));
            }
            Ok(endpoints)
        }

        /// The longest that the file sets.
        pub(crate) fn timeout(&self) -> Option<Duration> {
            self.targets.iter().flatten().filter_map(|target| Some(target.timeout.as_ref()?.0)).max()
        }
    }

    impl Target {
        fn settings(&self) -> Settings<'_> {
            Settings {
                url: &self.url.0,
                is_external: self.is_external,
                timeout: self.timeout.as_ref().map(|(timeout, _)| *timeout),
                secrets: self.secrets.iter().map(|(secret, _)| &**secret).collect(),
                headers: self.headers.iter().map(|(name, (value, _))| (name.as_str(), &**value)).collect(),
            }
        }

        fn endpoint(&self) -> Result<Endpoint, CommandError> {
            let (template, at) = &self.url;
            let url = expand_url(template).map_err(|what| at.error(what))?;
            let mut endpoint = Endpoint::new(&url).map_err(|error| at.error(error))?;
            if let Some((timeout, at)) = &self.timeout {
                endpoint = endpoint.timeout(*timeout).map_err(|error| at.error(error))?;
            }
            for (template, at) in &self.secrets {
                let secret = expand_credential(template, at)?;
                endpoint = endpoint.secret(&secret).map_err(|error| at.error(error))?;
            }
            for (name, (template, at)) in &self.headers {
                let value = expand_credential(template, at)?;
                endpoint = endpoint.header(name, &value).map_err(|error| at.error(error))?;
            }
            Ok(if self.is_external { endpoint.external() } else { endpoint })
        }
    }

    /// A wrong credential shows only as the application's refusal, far from its cause.
    fn expand_credential(template: &str, at: &Location) -> Result<String, CommandError> {
        if has_variable_without_braces(template) {
            tracing::warn!(
                "{at}: $NAME is used as it is written; to insert that environment variable, write ${{NAME}}"
            );
        }
        expand_name(template).map_err(|what| at.error(what))
    }
}
