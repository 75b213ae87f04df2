//! The `console` command.

pub(crate) mod credentials;

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use aftercommit::admin::Admin;
use aftercommit::console::{Access, Console, PathPrefix, User};
use aftercommit::core::StoreError;
use aftercommit::inbox::driver::admin::Role;
use aftercommit_diagnostics::command::CommandError;
use tokio::net::{TcpListener, lookup_host};
use tokio_util::sync::CancellationToken;

use crate::args::ConsoleArgs;
use crate::audit::operator_name;
use crate::database::{self, DatabaseLabel, Purpose};
use crate::doctor::Subject;
use crate::interrupt::stoppable;
use crate::{exit, output};

const DEFAULT_PORT: u16 = 8740;

pub(crate) async fn run(args: &ConsoleArgs) -> Result<u8, CommandError> {
    let (url, mut config) = args.connection.resolve()?;
    let store = args.store.with_config(config.as_ref());
    let retention = args.retention.or_else(|| config.as_ref()?.retention);
    let server =
        Server::bind(args.listen.as_deref(), credentials::load(args.credentials.as_deref())?).await?;
    let server = Server { prefix: args.path_prefix.clone().unwrap_or_default(), ..server };
    // Safe to abort at any point, because changes commit in batches.
    stoppable("finishing the current batch", async |stop| {
        let role = if args.read_only { Role::Reader } else { Role::Operator };
        let access =
            database::Access { url: &url, store: &store, label: DatabaseLabel::ONLY, role, failed: refused };
        let (database, admin) = access.open(Purpose::Operator, stop).await?;
        let admin = retention.into_iter().fold(admin, Admin::retention);
        let resolved = match &mut config {
            Some(config) => config.resolve_by_record(&url, &store).await,
            None => Ok(()),
        };
        let (database, ()) = database.close_on_error(resolved).await?;
        let (name, subject) =
            (database.name(), Arc::new(Subject::of_console(url, config, retention, &store)));
        let configure = |console: Console| {
            let console = args
                .allow_host
                .iter()
                .fold(console, Console::allow_host)
                .name(name)
                .read_only(args.read_only);
            console.doctor(move || Arc::clone(&subject).findings())
        };
        let served = server.serve(admin, configure, stop).await;
        database.close().await;
        served
    })
    .await
}

/// The error of the startup check.
fn refused(error: StoreError) -> CommandError {
    const ADVICE: &str = "check the database, --schema and --table-prefix; `aftercommit migrate` with the same options creates the \
        tables, and --read-only needs only SELECT on them";
    CommandError::context_or("failed to use the inbox and the outbox", ADVICE)(error)
}

/// A bound address, and the credentials that it needs.
pub(crate) struct Server {
    listener: TcpListener,
    host: Option<String>,
    prefix: PathPrefix,
    passwords: Option<Access>,
}

impl Server {
    pub(crate) async fn bind(address: Option<&str>, passwords: Option<Access>) -> Result<Self, CommandError> {
        let addresses = match address {
            None => [DEFAULT_PORT, 0].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port))).to_vec(),
            Some(address) => Vec::from_iter(lookup_host(address).await.map_err(|error| {
                let cause = if error.kind() == ErrorKind::InvalidInput { String::new() } else { format!(": {error}") };
                CommandError::Usage(format!("invalid --listen {address:?}{cause}; expected HOST:PORT, such as 127.0.0.1:{DEFAULT_PORT}"))
            })?),
        };
        let is_local = addresses.iter().all(|address| address.ip().is_loopback());
        if !is_local && passwords.is_none() {
            return Err(CommandError::Usage(format!(
                "other machines can reach this --listen address, so the console needs credentials; set {}, or pass `console` a file with --credentials",
                credentials::VARIABLE
            )));
        }
        let listener = TcpListener::bind(&addresses[..]).await.map_err(|error| {
            let what = format!("failed to listen on {}: {error}", address.unwrap_or("127.0.0.1"));
            CommandError::failed(what, "pass --listen a free port on an address of this machine")
        })?;
        if !is_local {
            output::warn(
                "passwords and messages are sent unencrypted, unless a proxy in front terminates TLS",
            );
        }
        let host = address.and_then(|address| Some(address.rsplit_once(':')?.0.to_owned()));
        Ok(Self { listener, host, prefix: PathPrefix::default(), passwords })
    }

    /// Prints the link, and serves until `stop` is cancelled.
    pub(crate) async fn serve(
        self,
        admin: Admin,
        configure: impl FnOnce(Console) -> Console,
        stop: &CancellationToken,
    ) -> Result<u8, CommandError> {
        let address = self.listener.local_addr().map_err(CommandError::context("failed to listen"))?;
        let (access, query) = self.passwords.map_or_else(
            || {
                let (access, token) = Access::random_token(User::new(operator_name()));
                (access, format!("?token={}", token.expose()))
            },
            |access| (access, String::new()),
        );
        output::err("the console is at this link; press Ctrl-C to stop");
        output::out(format!("http://{address}{}/{query}", self.prefix));
        // With the port, because another local server is not to be trusted as an origin.
        let host = self.host.map(|host| format!("{host}:{}", address.port()));
        let console = Console::new(admin, access).path_prefix(self.prefix);
        let console = configure(host.into_iter().fold(console, Console::allow_host));
        console
            .serve(self.listener, stop.clone())
            .await
            .map_err(CommandError::context("the console failed"))?;
        Ok(exit::OK)
    }
}
