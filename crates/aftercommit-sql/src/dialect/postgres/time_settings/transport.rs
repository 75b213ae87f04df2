//! Opens a socket to a server as sqlx does for a connection, with sqlx's own socket and TLS code.

use std::net::IpAddr;
use std::path::PathBuf;

use aftercommit_core::driver::settings::decoded;
use bytes::BytesMut;
use postgres_protocol::message::frontend;
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::{ConnectOptions as _, Error};
use sqlx_core::Url;
use sqlx_core::net::tls::{self, CertificateInput, TlsConfig};
use sqlx_core::net::{self, Socket, SocketIntoBox, WithSocket};

/// The options that sqlx has no getter for. It reveals them only in a URL.
pub(super) struct HiddenOptions(Url);

impl HiddenOptions {
    pub(super) fn of(server: &PgConnectOptions) -> Self {
        // sqlx does not encode the user or the host, and panics if the URL is then invalid.
        Self(server.clone().username("user").socket("socket").to_url_lossy())
    }

    pub(super) fn password(&self) -> Result<String, Error> {
        decoded(self.0.password().unwrap_or_default()).map_err(|reason| Error::Configuration(reason.into()))
    }

    fn get(&self, key: &str) -> Option<String> {
        self.0.query_pairs().find(|(name, _)| name == key).map(|(_, value)| value.into_owned())
    }

    fn certificate(&self, key: &str) -> Option<CertificateInput> {
        self.get(key).map(|value| match value.strip_prefix("file: ") {
            Some(path) => CertificateInput::File(path.into()),
            None => CertificateInput::Inline(value.into_bytes()),
        })
    }
}

/// Connects, and negotiates TLS as `sslmode` demands.
pub(super) async fn connect(
    server: &PgConnectOptions,
    hidden: &HiddenOptions,
) -> Result<Box<dyn Socket>, Error> {
    let host = server.get_host().trim_matches(['[', ']']);
    let port = server.get_port();
    let upgrade = Upgrade { host, mode: server.get_ssl_mode(), hidden };
    let directory =
        server.get_socket().cloned().or_else(|| host.starts_with('/').then(|| PathBuf::from(host)));
    if let Some(directory) = directory {
        return net::connect_uds(directory.join(format!(".s.PGSQL.{port}")), upgrade).await?;
    }
    let address = hidden.get("hostaddr").map(|text| text.parse::<IpAddr>()).transpose();
    let address = address.map_err(Error::config)?.map_or(net::SocketHost::Str(host), Into::into);
    net::connect_tcp(address, port, upgrade).await?
}

/// Adds TLS to a connected socket.
struct Upgrade<'a> {
    host: &'a str,
    mode: PgSslMode,
    hidden: &'a HiddenOptions,
}

impl WithSocket for Upgrade<'_> {
    type Output = Result<Box<dyn Socket>, Error>;

    async fn with_socket<S: Socket>(self, mut socket: S) -> Self::Output {
        let Self { host, mode, hidden } = self;
        if !negotiate_tls(&mut socket, mode).await? {
            return Ok(Box::new(socket));
        }
        let [root, certificate, key] =
            ["sslrootcert", "sslcert", "sslkey"].map(|key| hidden.certificate(key));
        let connector = tls::connector(TlsConfig {
            accept_invalid_certs: !matches!(mode, PgSslMode::VerifyCa | PgSslMode::VerifyFull),
            accept_invalid_hostnames: !matches!(mode, PgSslMode::VerifyFull),
            root_cert_path: root.as_ref(),
            client_cert_path: certificate.as_ref(),
            client_key_path: key.as_ref(),
        })
        .await?;
        tls::handshake(socket, host, &connector, SocketIntoBox).await
    }
}

/// Returns whether a TLS handshake must follow.
async fn negotiate_tls(socket: &mut impl Socket, mode: PgSslMode) -> Result<bool, Error> {
    let is_required = match mode {
        PgSslMode::Disable | PgSslMode::Allow => return Ok(false),
        PgSslMode::Prefer if !tls::available() => return Ok(false),
        PgSslMode::Prefer => false,
        PgSslMode::Require | PgSslMode::VerifyCa | PgSslMode::VerifyFull => true,
    };
    tls::error_if_unavailable()?;
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    let mut unsent = &request[..];
    while !unsent.is_empty() {
        unsent = &unsent[socket.write(unsent).await?..];
    }
    // Exactly one byte, so that no unencrypted data is buffered and later taken for the server's.
    let mut response = [0];
    if socket.read(&mut &mut response[..]).await? == 0 {
        return Err(Error::Io(std::io::ErrorKind::UnexpectedEof.into()));
    }
    match &response {
        b"S" => Ok(true),
        b"N" if is_required => Err(Error::Tls("the server does not support TLS".into())),
        b"N" => Ok(false),
        _ => Err(Error::Protocol("unexpected response to the request for TLS".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The format of the URL is not part of sqlx's API.
    #[test]
    fn options_without_getters_are_recovered() {
        let server = PgConnectOptions::new_without_pgpass()
            .host("/run/postgresql")
            .hostaddr([127, 0, 0, 2])
            .username("a/b#c")
            .password("p%41 @é+")
            .ssl_root_cert("/a b/c&d.pem")
            .ssl_client_key_from_pem("-----BEGIN\n+-----");
        let hidden = HiddenOptions::of(&server);
        assert_eq!(hidden.password().unwrap(), "p%41 @é+");
        assert_eq!(hidden.get("hostaddr").unwrap(), "127.0.0.2");
        let [root, key] = ["sslrootcert", "sslkey"].map(|key| hidden.certificate(key).unwrap());
        assert!(matches!(root, CertificateInput::File(path) if path.as_os_str() == "/a b/c&d.pem"));
        assert!(matches!(key, CertificateInput::Inline(pem) if pem == b"-----BEGIN\n+-----"));
    }
}
