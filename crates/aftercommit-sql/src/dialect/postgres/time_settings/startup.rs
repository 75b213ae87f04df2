//! The startup phase of PostgreSQL's protocol, with the authentication methods that sqlx supports.

use std::collections::HashMap;
use std::io;
use std::ops::ControlFlow;

use bytes::BytesMut;
use fallible_iterator::FallibleIterator as _;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::backend::{ErrorResponseBody, Header, Message};
use postgres_protocol::message::frontend;
use sqlx::Error;
use sqlx::postgres::PgConnectOptions;
use sqlx_core::net::{BufferedSocket, Socket};

use super::transport::{self, HiddenOptions};

/// The bytes of a message's tag and length.
const HEADER_LEN: usize = 5;

/// Far above any message of this phase. It bounds the allocation if the peer uses another protocol.
const MAX_MESSAGE_LEN: usize = 1 << 20;

/// Logs in with the `requested` parameters and disconnects. Returns the parameters that the server reported, by lower-case name.
pub(super) async fn reported_parameters(
    server: &PgConnectOptions,
    requested: &[(&'static str, String)],
) -> Result<HashMap<String, String>, Error> {
    let hidden = HiddenOptions::of(server);
    let mut stream = Stream(BufferedSocket::new(transport::connect(server, &hidden).await?));
    let user = server.get_username();
    let password = hidden.password()?;
    let given = [
        ("user", Some(user)),
        ("database", server.get_database()),
        ("client_encoding", Some("UTF8")),
        ("application_name", server.get_application_name()),
        ("options", server.get_options()),
    ];
    let mut parameters = Vec::from_iter(given.into_iter().filter_map(|(name, value)| Some((name, value?))));
    parameters.extend(requested.iter().map(|(name, value)| (*name, value.as_str())));
    stream.write(|out| frontend::startup_message(parameters, out))?;

    let mut reported = HashMap::new();
    loop {
        match stream.receive().await? {
            Message::AuthenticationCleartextPassword => {
                stream.write(|out| frontend::password_message(password.as_bytes(), out))?;
            }
            Message::AuthenticationMd5Password(body) => {
                let hash = md5_hash(user.as_bytes(), password.as_bytes(), body.salt());
                stream.write(|out| frontend::password_message(hash.as_bytes(), out))?;
            }
            Message::AuthenticationSasl(_) => stream.authenticate_with_scram(&password).await?,
            Message::ParameterStatus(body) => {
                // Another parameter's value may be in the server's encoding.
                if let (Ok(name), Ok(value)) = (body.name(), body.value()) {
                    reported.insert(name.to_ascii_lowercase(), value.to_owned());
                }
            }
            Message::AuthenticationOk | Message::BackendKeyData(_) => {}
            Message::ReadyForQuery(_) => break,
            _ => return Err(unexpected()),
        }
    }
    if let Err(error) = stream.close().await {
        tracing::debug!(%error, "failed to close the connection that read the server's settings");
    }
    Ok(reported)
}

struct Stream(BufferedSocket<Box<dyn Socket>>);

impl Stream {
    /// Buffers a message, which the next `receive` or `close` sends.
    fn write(&mut self, encode: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> io::Result<()> {
        let mut message = BytesMut::new();
        encode(&mut message)?;
        self.0.write_buffer_mut().put_slice(&message);
        Ok(())
    }

    /// Skips notices, and fails on an error response.
    async fn receive(&mut self) -> Result<Message, Error> {
        self.0.flush().await?;
        loop {
            match self.0.try_read(parse).await? {
                Message::NoticeResponse(_) => {}
                Message::ErrorResponse(body) => return Err(rejected(&body)),
                message => return Ok(message),
            }
        }
    }

    /// Without channel binding, as in sqlx.
    async fn authenticate_with_scram(&mut self, password: &str) -> Result<(), Error> {
        let mut scram = ScramSha256::new(password.as_bytes(), ChannelBinding::unsupported());
        self.write(|out| frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), out))?;
        let Message::AuthenticationSaslContinue(body) = self.receive().await? else {
            return Err(unexpected());
        };
        scram.update(body.data())?;
        self.write(|out| frontend::sasl_response(scram.message(), out))?;
        let Message::AuthenticationSaslFinal(body) = self.receive().await? else {
            return Err(unexpected());
        };
        Ok(scram.finish(body.data())?)
    }

    async fn close(mut self) -> io::Result<()> {
        self.write(|out| {
            frontend::terminate(out);
            Ok(())
        })?;
        self.0.shutdown().await
    }
}

/// Removes one message from the buffer, or returns the length that the buffer must have first.
fn parse(buffer: &mut BytesMut) -> Result<ControlFlow<Message, usize>, Error> {
    let Some(header) = Header::parse(buffer)? else { return Ok(ControlFlow::Continue(HEADER_LEN)) };
    let length = usize::try_from(header.len()).ok().filter(|length| *length <= MAX_MESSAGE_LEN);
    // The length excludes the tag.
    let needed = length.ok_or_else(unexpected)? + 1;
    if buffer.len() < needed {
        return Ok(ControlFlow::Continue(needed));
    }
    Message::parse(buffer)?.map(ControlFlow::Break).ok_or_else(unexpected)
}

fn rejected(body: &ErrorResponseBody) -> Error {
    let field = |kind: u8| {
        let found = body.fields().find(|field| Ok(field.type_() == kind)).ok().flatten();
        found.map(|field| String::from_utf8_lossy(field.value_bytes()).into_owned()).unwrap_or_default()
    };
    let reason = format!("the server rejected the connection: {} (SQLSTATE {})", field(b'M'), field(b'C'));
    Error::Io(io::Error::new(io::ErrorKind::ConnectionRefused, reason))
}

fn unexpected() -> Error {
    Error::Protocol("unexpected message or authentication method during startup".to_owned())
}
