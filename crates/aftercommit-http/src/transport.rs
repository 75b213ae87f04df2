//! What opens a connection: TCP, and with the feature `tls` also TLS.

use aftercommit_core::ConfigError;
use hyper_util::client::legacy::connect::HttpConnector;

#[cfg(feature = "tls")]
pub(crate) type Transport = hyper_rustls::HttpsConnector<HttpConnector>;
#[cfg(not(feature = "tls"))]
pub(crate) type Transport = HttpConnector;

#[cfg(feature = "tls")]
pub(crate) fn over(tcp: HttpConnector, uses_tls: bool) -> Result<Transport, ConfigError> {
    let invalid = |reason| ConfigError::Invalid { what: "the TLS configuration", reason };
    let mut roots = rustls::RootCertStore::empty();
    if uses_tls {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if roots.is_empty() {
            let reason =
                "no root certificate was found; install the system's, or set SSL_CERT_FILE to a PEM file";
            return Err(invalid(reason.to_owned()));
        }
    }
    let builder = rustls::ClientConfig::builder_with_provider(aftercommit_core::driver::tls::provider());
    let builder =
        builder.with_safe_default_protocol_versions().map_err(|error| invalid(error.to_string()))?;
    let config = builder.with_root_certificates(roots).with_no_client_auth();
    let builder = hyper_rustls::HttpsConnectorBuilder::new().with_tls_config(config);
    Ok(builder.https_or_http().enable_http1().wrap_connector(tcp))
}

#[cfg(not(feature = "tls"))]
pub(crate) fn over(tcp: HttpConnector, uses_tls: bool) -> Result<Transport, ConfigError> {
    if uses_tls {
        let reason = "this build has no TLS; rebuild it with the feature http-tls".to_owned();
        return Err(ConfigError::Invalid { what: "the endpoint's URL", reason });
    }
    Ok(tcp)
}
