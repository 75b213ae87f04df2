//! Who may use the console.

use aftercommit_core::{ConfigError, Secret};
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, COOKIE, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

/// Attempts are not rate limited, so a password must be too long to guess.
const MIN_PASSWORD_LENGTH: usize = 12;

/// An authenticated user. The audit log records the name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct User {
    /// The name.
    pub name: String,
    /// Whether the user's changes are refused.
    pub is_read_only: bool,
}

impl User {
    /// Creates a user who may make changes.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), is_read_only: false }
    }

    /// Refuses the user's changes.
    #[must_use]
    pub const fn read_only(mut self) -> Self {
        self.is_read_only = true;
        self
    }
}

/// How requests are authenticated. Every route needs it, including the assets.
#[derive(Debug)]
#[non_exhaustive]
pub struct Access(Method);

#[derive(Debug)]
enum Method {
    Delegated,
    Token {
        token: Secret,
        user: User,
        cookie: String,
    },
    /// Each user's `name:password`.
    Passwords(Vec<(User, Secret)>),
}

impl Access {
    /// The service authenticates, and inserts a [`User`] into the request's extensions. A request without one is refused.
    #[must_use]
    pub const fn delegated() -> Self {
        Self(Method::Delegated)
    }

    /// Generates a token for one user, and returns it too. A link to any page with `?token=…` stores it in a cookie. Scripts can send it as
    /// a bearer token.
    #[must_use]
    pub fn random_token(user: User) -> (Self, Secret) {
        let [token, suffix] = [(); 2].map(|()| uuid::Uuid::new_v4().simple().to_string());
        // Browsers share cookies between the ports of a host, and each console needs its own.
        let (token, cookie) = (Secret::new(token), format!("aftercommit_{}", &suffix[..8]));
        (Self(Method::Token { token: token.clone(), user, cookie }), token)
    }

    /// HTTP basic authentication. Beyond loopback, it needs a proxy that terminates TLS.
    ///
    /// # Errors
    /// [`ConfigError`] if there is no user, a name is empty or has a colon, or a password has fewer than 12 characters.
    pub fn passwords(users: impl IntoIterator<Item = (User, Secret)>) -> Result<Self, ConfigError> {
        const WHAT: &str = "the console's list of users";
        let credential = |(user, password): (User, Secret)| {
            let reason = if user.name.is_empty() || user.name.contains(':') {
                "a name is empty or contains a colon".to_owned()
            } else if password.expose().chars().count() < MIN_PASSWORD_LENGTH {
                format!("a password has fewer than {MIN_PASSWORD_LENGTH} characters; choose a longer one")
            } else {
                let credential = Secret::new(format!("{}:{}", user.name, password.expose()));
                return Ok((user, credential));
            };
            Err(ConfigError::Invalid { what: WHAT, reason })
        };
        let users: Vec<_> = users.into_iter().map(credential).collect::<Result<_, _>>()?;
        if users.is_empty() {
            Err(ConfigError::Empty { what: WHAT })
        } else {
            Ok(Self(Method::Passwords(users)))
        }
    }

    pub(crate) fn authenticate(&self, request: &Request) -> Option<User> {
        let headers = request.headers();
        match &self.0 {
            Method::Delegated => request.extensions().get().cloned(),
            Method::Token { token, user, cookie } => {
                let pairs = headers
                    .get_all(COOKIE)
                    .iter()
                    .flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
                let cookies = pairs
                    .filter_map(|pair| pair.trim_ascii().strip_prefix(cookie.as_bytes())?.strip_prefix(b"="));
                let mut given = cookies.chain(authorization(headers, "Bearer").map(str::as_bytes));
                given.any(|given| is_same(token, given)).then(|| user.clone())
            }
            Method::Passwords(users) => {
                let given = BASE64_STANDARD.decode(authorization(headers, "Basic")?).ok()?;
                users.iter().find(|(_, credential)| is_same(credential, &given)).map(|(user, _)| user.clone())
            }
        }
    }

    /// The `Set-Cookie` value for a link with the right token.
    pub(crate) fn cookie_for(&self, given: &str) -> Option<String> {
        let Method::Token { token, cookie, .. } = &self.0 else { return None };
        // Lax, so that a link in an alert works. Without a path, it applies to the console's.
        is_same(token, given.as_bytes()).then(|| format!("{cookie}={given}; HttpOnly; SameSite=Lax"))
    }

    pub(crate) fn refusal(&self) -> Response {
        let (challenge, fix) = match self.0 {
            Method::Delegated => {
                ("Bearer", "Sign in to the service first. It must pass a User to the console.")
            }
            Method::Token { .. } => (
                "Bearer",
                "Open the link that was printed when the console started. Each start has a new one.",
            ),
            Method::Passwords(_) => (
                r#"Basic realm="aftercommit", charset="UTF-8""#,
                "Reload the page, and enter a name and password.",
            ),
        };
        let text = format!("The request has no valid credential. {fix}\n");
        (StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, challenge)], text).into_response()
    }
}

fn authorization<'a>(headers: &'a HeaderMap, scheme: &str) -> Option<&'a str> {
    let (given, value) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    given.eq_ignore_ascii_case(scheme).then(|| value.trim())
}

/// Compares digests, so that the time reveals neither the content nor the length.
fn is_same(secret: &Secret, given: &[u8]) -> bool {
    Sha256::digest(secret.expose())[..].ct_eq(&Sha256::digest(given)[..]).into()
}
