//! Tokens for the SASL mechanism OAUTHBEARER.

use std::error::Error;
use std::panic::{AssertUnwindSafe, RefUnwindSafe, UnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aftercommit_core::{BoxError, Secret};
use parking_lot::Mutex;

/// A bearer token, as the callback of `Config::with_oauth` returns it.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[cfg_attr(not(feature = "oauth"), allow(unreachable_pub))]
pub struct OAuthToken {
    pub(crate) token: Secret,
    expires_at: SystemTime,
}

#[cfg(feature = "oauth")]
impl OAuthToken {
    /// Creates a token that is valid for `lifetime` from now.
    #[must_use]
    pub fn new(token: impl Into<String>, lifetime: Duration) -> Self {
        const MAX_LIFETIME: Duration = Duration::from_hours(24 * 365);
        Self { token: Secret::new(token), expires_at: SystemTime::now() + lifetime.min(MAX_LIFETIME) }
    }
}

#[cfg(feature = "oauth")]
impl crate::Config {
    /// Authenticates with OAUTHBEARER, using tokens from `fetch`. Needs the feature `oauth`.
    ///
    /// `fetch` is called when connecting, and again after half of a token's lifetime. It runs on the clients' threads and may
    /// block, but needs a timeout of its own. If it fails, the previous token is used until it expires.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # fn request_token() -> std::io::Result<(String, u64)> { Ok((String::new(), 0)) }
    /// use aftercommit_kafka::{Config, OAuthToken};
    ///
    /// let config = Config::new("kafkas://kafka.example:9098")?.with_oauth(|| {
    ///     let (access_token, expires_in) = request_token()?;
    ///     Ok(OAuthToken::new(access_token, Duration::from_secs(expires_in)))
    /// });
    /// # Ok::<(), aftercommit_core::ConfigError>(())
    /// ```
    #[must_use]
    pub fn with_oauth(
        mut self,
        fetch: impl Fn() -> Result<OAuthToken, BoxError> + Send + Sync + 'static,
    ) -> Self {
        self.oauth = Some(Tokens { fetch: Arc::new(fetch), cached: Arc::default() });
        self
    }

    /// Authenticates with OAUTHBEARER, using the token in a file that another program renews. It is read about once a minute.
    /// Needs the feature `oauth`.
    #[must_use]
    pub fn with_token_file(self, path: impl Into<std::path::PathBuf>) -> Self {
        let path = path.into();
        self.with_oauth(move || {
            let text = std::fs::read_to_string(&path)
                .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
            Ok(OAuthToken::new(text.trim_start_matches('\u{feff}').trim(), Duration::from_secs(60)))
        })
    }
}

type Fetch = dyn Fn() -> Result<OAuthToken, BoxError> + Send + Sync;

/// A token callback and its latest result. Clones share it, so that short-lived clients cause no further calls.
#[derive(Clone)]
pub(crate) struct Tokens {
    fetch: Arc<Fetch>,
    /// With the time at which it is renewed.
    cached: Arc<Mutex<Option<(OAuthToken, SystemTime)>>>,
}

// These keep `Config` unwind safe. A panic of the callback is caught, and leaves the cache unchanged.
impl UnwindSafe for Tokens {}
impl RefUnwindSafe for Tokens {}

impl std::fmt::Debug for Tokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tokens").finish_non_exhaustive()
    }
}

impl Tokens {
    pub(crate) fn current(&self, now: SystemTime) -> Result<OAuthToken, String> {
        let mut cached = self.cached.lock();
        if let Some((token, _)) = cached.as_ref().filter(|(_, renew_at)| now < *renew_at) {
            return Ok(token.clone());
        }
        match self.renew(now) {
            Ok((token, lifetime)) => Ok(cached.insert((token, now + lifetime / 2)).0.clone()),
            Err(reason) => {
                let (token, _) =
                    cached.as_ref().filter(|(token, _)| now < token.expires_at).ok_or(&reason)?;
                tracing::warn!(
                    error = reason,
                    "failed to renew the OAuth token; using the previous one until it expires"
                );
                Ok(token.clone())
            }
        }
    }

    /// Returns a new token and its remaining lifetime.
    fn renew(&self, now: SystemTime) -> Result<(OAuthToken, Duration), String> {
        // A panic would end the thread that polls the client.
        let fetched =
            catch_unwind(AssertUnwindSafe(&*self.fetch)).map_err(|_| "the token callback panicked")?;
        let token = fetched.map_err(|error| aftercommit_core::driver::chain(&*error))?;
        let text = token.token.expose();
        if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("the token is empty, or contains spaces or control characters".to_owned());
        }
        let lifetime = token.expires_at.duration_since(now).map_err(|_| "the token has expired")?;
        Ok((token, lifetime))
    }
}

/// Serves a client's request for a token.
pub(crate) fn for_client(tokens: Option<&Tokens>) -> Result<rdkafka::client::OAuthToken, Box<dyn Error>> {
    let tokens = tokens.ok_or("OAUTHBEARER needs Config::with_oauth or the URL key tokenfile")?;
    let OAuthToken { token, expires_at } = tokens.current(SystemTime::now())?;
    Ok(rdkafka::client::OAuthToken {
        token: token.expose().to_owned(),
        // For the client's log only; the broker takes the principal from the token.
        principal_name: "aftercommit".to_owned(),
        lifetime_ms: expires_at.duration_since(SystemTime::UNIX_EPOCH)?.as_millis().try_into()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_renewed_at_half_its_lifetime_and_used_until_it_expires() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let results = Mutex::new(vec![None, None, Some(("second", 200)), Some(("first", 100))]);
        let fetch = move || {
            let (text, expiry) = results.lock().pop().unwrap().ok_or("unavailable")?;
            Ok(OAuthToken { token: Secret::new(text), expires_at: at(expiry) })
        };
        let tokens = Tokens { fetch: Arc::new(fetch), cached: Arc::default() };
        let current = |now| tokens.current(at(now)).map(|token| token.token.expose().to_owned());
        assert_eq!([0, 49, 50, 199].map(|now| current(now).unwrap()), ["first", "first", "second", "second"]);
        assert_eq!(current(200).unwrap_err(), "unavailable");
        assert_eq!(current(201).unwrap_err(), "the token callback panicked");
    }
}
