//! Loads the TLS files. They are reread for each connection, to pick up renewed certificates. Every function blocks.

mod verifier;

use std::path::Path;
use std::sync::Arc;

use aftercommit_core::ConfigError;
use aftercommit_core::driver::settings::invalid;
use aftercommit_core::driver::tls::provider;
use rustls_connector::rustls::ClientConfig;
use rustls_connector::rustls::pki_types::pem::PemObject;
use rustls_connector::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls_connector::rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_connector::rustls_native_certs::load_native_certs;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

use crate::config::Config;
use verifier::Verifier;

const AUTHORITY: &str = "the CA certificate (cacertfile)";
const CERTIFICATE: &str = "the client certificate (certfile)";
const KEY: &str = "the client certificate's key (keyfile)";

/// The settings for `amqps://`.
pub(super) fn amqp(config: &Config) -> Result<ClientConfig, ConfigError> {
    let verifier = Verifier::new(trusted(config)?, provider()).map_err(|error| {
        invalid(
            AUTHORITY,
            format!("{error}; install the system's CA certificates, or set cacertfile to the broker's CA"),
        )
    })?;
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| invalid("the process's TLS provider", error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    Ok(match identity(config)? {
        Some((identity, _)) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    })
}

/// The settings for the management API. The files are read only for an `https` URL.
pub(crate) fn management(config: &Config, is_https: bool) -> Result<TlsConfig, ConfigError> {
    let convert = |all: &[CertificateDer<'_>]| -> Vec<_> {
        all.iter().map(|der| Certificate::from_der(der).to_owned()).collect()
    };
    let mut tls = TlsConfig::builder().unversioned_rustls_crypto_provider(provider());
    if !is_https {
        return Ok(tls.build());
    }
    if config.authority.is_some() {
        tls = tls.root_certs(RootCerts::new_with_certs(&convert(&trusted(config)?)));
    }
    // ureq panics on a key that does not match its certificate, which `identity` rules out.
    if let Some((identity, pem)) = identity(config)? {
        let key = PrivateKey::from_pem(&pem).map_err(|_| invalid(KEY, "it is not a PEM private key"))?;
        tls = tls.client_cert(Some(ClientCert::new_with_certs(&convert(&identity.cert), key)));
    }
    Ok(tls.build())
}

/// The system's certificates, of which a container may have none, and those of `cacertfile`.
fn trusted(config: &Config) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    let mut trusted = load_native_certs().certs;
    if let Some(path) = &config.authority {
        trusted.extend(certificates(AUTHORITY, path)?);
    }
    Ok(trusted)
}

/// The validated client certificate, and the contents of its key file.
fn identity(config: &Config) -> Result<Option<(CertifiedKey, Vec<u8>)>, ConfigError> {
    let Some((certificate, path)) = &config.client_certificate else { return Ok(None) };
    let (chain, pem, path) = (certificates(CERTIFICATE, certificate)?, read(KEY, path)?, path.display());
    // The parser's errors can quote the key.
    let key = PrivateKeyDer::from_pem_slice(&pem).map_err(|_| {
        let fix = format!("if it is encrypted, decrypt it with `openssl pkey -in {path} -out plain.key`");
        invalid(KEY, format!("{path} contains no unencrypted PEM private key; {fix}"))
    })?;
    let identity = CertifiedKey::from_der(chain, key, &provider()).map_err(|error| {
        invalid(
            KEY,
            format!(
                "{path} cannot be used with {} ({error}); use that certificate's key",
                certificate.display()
            ),
        )
    })?;
    Ok(Some((identity, pem)))
}

fn certificates(what: &'static str, path: &Path) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(what, path)?).collect();
    parsed.ok().filter(|all| !all.is_empty()).ok_or_else(|| {
        invalid(
            what,
            format!(
                "{} is not a PEM certificate; convert a DER file with `openssl x509 -inform der`",
                path.display()
            ),
        )
    })
}

fn read(what: &'static str, path: &Path) -> Result<Vec<u8>, ConfigError> {
    std::fs::read(path).map_err(|error| invalid(what, format!("failed to read {}: {error}", path.display())))
}
