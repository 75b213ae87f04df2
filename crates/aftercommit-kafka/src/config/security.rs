//! Refuses TLS and SASL settings that would be ignored, or would expose a secret.

use aftercommit_core::{ConfigError, Secret};

use super::{Config, Sasl};

/// The TLS and SASL properties that administrative requests honour when they authenticate with a token.
const OAUTH_PROPERTIES: [&str; 7] = [
    "sasl.mechanism",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.key.location",
    "ssl.key.password",
    "ssl.endpoint.identification.algorithm",
];

pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    check_credentials(config)?;
    check_sasl(config)?;
    check_tls(config)?;
    check_overridden(config)?;
    check_plaintext(config)
}

fn invalid(what: &'static str, reason: &str) -> Result<(), ConfigError> {
    Err(ConfigError::Invalid { what, reason: reason.to_owned() })
}

fn check_credentials(config: &Config) -> Result<(), ConfigError> {
    if config.user.is_none() && config.sasl.is_some() {
        return invalid("sasl", "a SASL mechanism requires a user and password");
    }
    if config.user.is_some() && config.password.is_none() {
        return invalid("the user", "a user requires a password");
    }
    if config.oauth.is_some() {
        if config.user.is_some() {
            return invalid("the user", "OAUTHBEARER takes no user and password; remove them");
        }
        let is_unsupported = |name: &&str| {
            (name.starts_with("ssl.") || name.starts_with("sasl.")) && !OAUTH_PROPERTIES.contains(name)
        };
        if let Some(name) = config.properties.names().find(is_unsupported) {
            return invalid(
                "a librdkafka property",
                &format!("{name} cannot be combined with an OAuth token; remove it"),
            );
        }
    }
    Ok(())
}

fn check_sasl(config: &Config) -> Result<(), ConfigError> {
    const WHAT: &str = "the SASL configuration";
    let has_credentials = config.user.is_some() || config.oauth.is_some();
    let protocol = config.properties.get("security.protocol");
    if protocol.map_or(has_credentials, |protocol| protocol.to_ascii_lowercase().starts_with("sasl_")) {
        return Ok(());
    }
    if has_credentials {
        return invalid(
            WHAT,
            "security.protocol turns off SASL, so the user or token would be ignored; remove one",
        );
    }
    let fix = "set security.protocol to sasl_ssl or sasl_plaintext, or remove it";
    match config.properties.names().find(|name| name.contains("sasl.")) {
        Some(name) => invalid(WHAT, &format!("{name} has no effect without SASL; {fix}")),
        None => Ok(()),
    }
}

fn check_tls(config: &Config) -> Result<(), ConfigError> {
    let keys = [
        config.authority.as_ref().map(|_| "cacertfile"),
        config.client_certificate.as_ref().map(|_| "certfile"),
        config.key_password.as_ref().map(|_| "keypassword"),
    ];
    let properties = config.properties.names().filter(|name| name.contains("ssl."));
    match keys.into_iter().flatten().chain(properties).next() {
        Some(name) if !config.tls => invalid(
            "the TLS configuration",
            &format!("{name} has no effect without TLS; use a URL that starts with kafkas://, or remove it"),
        ),
        _ => Ok(()),
    }
}

/// PLAIN sends the password itself, and OAUTHBEARER a token that anyone can use. SCRAM sends neither.
fn check_plaintext(config: &Config) -> Result<(), ConfigError> {
    // Without TLS, `check_sasl` accepts only `sasl_plaintext` beside credentials.
    let is_intended = config.properties.get("security.protocol").is_some();
    if config.tls || is_intended {
        return Ok(());
    }
    let mechanism =
        config.properties.get("sasl.mechanism").unwrap_or(config.sasl.unwrap_or_default().as_str());
    let problem = if config.oauth.is_some() {
        "the token would be sent unencrypted; use a URL that starts with kafkas://"
    } else if config.user.is_some() && mechanism.eq_ignore_ascii_case(Sasl::Plain.as_str()) {
        "sasl=plain would send the password unencrypted; use a URL that starts with kafkas://, or sasl=scram-sha-512"
    } else {
        return Ok(());
    };
    let reason =
        format!("{problem}. On a trusted network, add security.protocol=sasl_plaintext to the URL instead");
    invalid("the SASL configuration", &reason)
}

/// A property overrides a default, but must not silently replace another explicit value.
fn check_overridden(config: &Config) -> Result<(), ConfigError> {
    let certificate = config.client_certificate.as_ref();
    for (key, value, property) in [
        ("the user", config.user.as_deref(), "sasl.username"),
        ("the password", config.password.as_ref().map(Secret::expose), "sasl.password"),
        ("sasl", config.sasl.map(Sasl::as_str), "sasl.mechanism"),
        ("the OAuth token", config.oauth.as_ref().map(|_| "OAUTHBEARER"), "sasl.mechanism"),
        ("cacertfile", config.authority.as_ref().and_then(|file| file.to_str()), "ssl.ca.location"),
        ("certfile", certificate.and_then(|(file, _)| file.to_str()), "ssl.certificate.location"),
        ("keyfile", certificate.and_then(|(_, file)| file.to_str()), "ssl.key.location"),
        ("keypassword", config.key_password.as_ref().map(Secret::expose), "ssl.key.password"),
    ] {
        if value.zip(config.properties.get(property)).is_some_and(|(one, other)| one != other) {
            return invalid("a librdkafka property", &format!("{property} conflicts with {key}; remove one"));
        }
    }
    Ok(())
}
