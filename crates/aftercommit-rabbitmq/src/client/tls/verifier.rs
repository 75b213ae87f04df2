//! Verifies the broker's certificate, which may be self-signed.

use std::sync::Arc;

use rustls_connector::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use rustls_connector::rustls::client::{VerifierBuilderError, WebPkiServerVerifier, verify_server_name};
use rustls_connector::rustls::crypto::CryptoProvider;
use rustls_connector::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls_connector::rustls::server::ParsedCertificate;
use rustls_connector::rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use rustls_connector::webpki;

/// rustls's verifier, except that a server may present a CA certificate that is itself trusted. `openssl req -x509` marks a
/// self-signed certificate as a CA.
#[derive(Debug)]
pub(super) struct Verifier {
    standard: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl Verifier {
    pub(super) fn new(
        trusted: Vec<CertificateDer<'static>>,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, VerifierBuilderError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        Ok(Self {
            standard: WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build()?,
            trusted,
        })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.standard.verify_server_cert(certificate, intermediates, name, ocsp_response, now) {
            // webpki returns this error after it has checked the validity period, but before the name is checked.
            Err(Error::InvalidCertificate(CertificateError::Other(error)))
                if matches!(error.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
                    && self.trusted.contains(certificate) =>
            {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Duration;

    use rustls_connector::rustls::pki_types::pem::PemObject;

    use super::*;

    fn self_signed() -> CertificateDer<'static> {
        let arguments = "req -x509 -newkey ed25519 -nodes -keyout - -days 2 -subj /CN=broker -addext subjectAltName=DNS:broker";
        CertificateDer::from_pem_slice(
            &Command::new("openssl").args(arguments.split(' ')).output().unwrap().stdout,
        )
        .unwrap()
    }

    #[test]
    fn self_signed_certificate_must_be_trusted_unexpired_and_for_the_host() {
        let (trusted, other) = (self_signed(), self_signed());
        let verifier = Verifier::new(vec![trusted.clone()], super::super::provider()).unwrap();
        let verify = |certificate, host: &str, days: u64| {
            let at =
                UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs() + days * 86_400));
            verifier.verify_server_cert(certificate, &[], &host.try_into().unwrap(), &[], at)
        };
        verify(&trusted, "broker", 1).unwrap();
        verify(&other, "broker", 1).unwrap_err();
        verify(&trusted, "other", 1).unwrap_err();
        verify(&trusted, "broker", 3).unwrap_err();
    }
}
