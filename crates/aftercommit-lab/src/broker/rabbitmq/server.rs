use aftercommit::rabbitmq::Config;
use aftercommit_diagnostics::command::CommandError;
use lapin::uri::{AMQPScheme, AMQPUri};
use url::{Host, Url};

/// RabbitMQ's address and credentials, from a URL that the facade has already validated.
pub(super) struct Server {
    uri: AMQPUri,
    pub(super) config: Config,
}

impl Server {
    pub(super) fn of_url(text: &str) -> Result<Self, CommandError> {
        // The parsers' errors could quote the URL.
        let invalid = || CommandError::Usage("the RabbitMQ URL is not valid".to_owned());
        // An experiment runs on one node.
        let text =
            aftercommit::core::driver::settings::url_per_host(text).into_iter().next().ok_or_else(invalid)?;
        let url = Url::parse(&text).map_err(|_| invalid())?;
        let mut uri: AMQPUri = text.parse().map_err(|_| invalid())?;
        // lapin would treat an IPv6 address as localhost.
        if let Some(Host::Ipv6(address)) = url.host() {
            uri.authority.host = address.to_string();
        }
        if uri.authority.host.is_empty() {
            "localhost".clone_into(&mut uri.authority.host);
        }
        if uri.vhost.is_empty() {
            "/".clone_into(&mut uri.vhost);
        }
        Ok(Self { uri, config: Config::new(&text)? })
    }

    pub(super) fn vhost(&self) -> &str {
        &self.uri.vhost
    }

    /// The host and port, unless TLS is in use.
    pub(super) fn plaintext_address(&self) -> Option<(&str, u16)> {
        let authority = &self.uri.authority;
        (self.uri.scheme == AMQPScheme::AMQP).then_some((&authority.host, authority.port))
    }

    /// The host and port, for messages.
    pub(super) fn address(&self) -> String {
        let (host, port) = (&self.uri.authority.host, self.uri.authority.port);
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_read_from_the_url() {
        for (url, address, vhost) in [
            ("amqp://u:secret@127.0.0.1:25472", "127.0.0.1:25472", "/"),
            ("amqp://u:secret@h/%2f?queue_type=classic", "h:5672", "/"),
            ("amqps://[::1]/v", "[::1]:5671", "v"),
            ("amqp://a:1,b:2/", "a:1", "/"),
            ("amqp:///v", "localhost:5672", "v"),
        ] {
            let server = Server::of_url(url).unwrap();
            assert_eq!((server.address().as_str(), server.vhost()), (address, vhost), "{url}");
        }
    }
}
