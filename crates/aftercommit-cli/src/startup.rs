//! What `consume` and `relay` add to a [`Service`](aftercommit::Service): `--listen`, `--wait`, and errors
//! with advice.

use std::time::Duration;

use aftercommit::driver::Program;
use aftercommit::outbox::RelayError;
use aftercommit::{ConsumerError, ServiceError};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::describe;
use tokio_util::sync::CancellationToken;

use crate::args::ServiceArgs;
use crate::relay;

const INBOX_ADVICE: &str =
    "fix the cause named above; `aftercommit migrate` creates the inbox and outbox tables";
const TOPOLOGY_ADVICE: &str = "fix the causes named above; `aftercommit doctor --config FILE` lists them";

/// Serves the endpoints, if they are requested. That comes first, so that probes succeed while the process
/// waits.
pub(crate) async fn begin(
    args: &ServiceArgs,
    waits_by_default: bool,
    stop: &CancellationToken,
) -> Result<Program, CommandError> {
    let default_wait = if waits_by_default { Duration::MAX } else { Duration::ZERO };
    let program = Program::new(stop, args.wait.unwrap_or(default_wait), explain, args.listen.is_some());
    if let Some(address) = &args.listen {
        listen(address, &program).await?;
    }
    Ok(program)
}

/// For a command that runs some steps of a startup, and fails if a server is unavailable.
pub(crate) fn without_waiting(stop: &CancellationToken) -> Program {
    Program::new(stop, Duration::ZERO, explain, false)
}

fn explain(error: ServiceError) -> ServiceError {
    to_service_error(failed(error))
}

/// Repeats `step` while a server is unavailable, for as long as `--wait` allows. Returns `None` after a
/// signal.
pub(crate) async fn retry<T>(
    program: &Program,
    step: impl AsyncFn() -> Result<T, CommandError>,
) -> Result<Option<T>, CommandError> {
    program.retry(|| async { step().await.map_err(to_service_error) }).await.map_err(failed)
}

/// Passes an error through the service. [`failed`] returns it unchanged.
pub(crate) fn to_service_error(error: CommandError) -> ServiceError {
    let is_retryable = matches!(error, CommandError::Failed { is_unavailable: true, .. });
    ServiceError::Program { error: Box::new(error), is_retryable }
}

/// Gives a service's error its exit code and advice.
pub(crate) fn failed(error: ServiceError) -> CommandError {
    let error = match error {
        ServiceError::Program { error, is_retryable } => match error.downcast() {
            Ok(own) => return *own,
            Err(error) => ServiceError::Program { error, is_retryable },
        },
        error => error,
    };
    let of_consumer = match &error {
        ServiceError::Start(_, cause) | ServiceError::Consumer(cause) | ServiceError::Deployment(cause) => {
            Some(cause)
        }
        _ => None,
    };
    let advice = match (&error, of_consumer) {
        (ServiceError::Config(_) | ServiceError::Relay(RelayError::Config(_)), _)
        | (_, Some(ConsumerError::Config(_) | ConsumerError::Unstated(_))) => {
            return CommandError::Usage(describe(&error));
        }
        _ if error.is_retryable() => None,
        (ServiceError::Migrate(_) | ServiceError::Check(_), _) | (_, Some(ConsumerError::Store(_))) => {
            Some(INBOX_ADVICE)
        }
        (ServiceError::Relay(RelayError::Store(_)), _) => Some(relay::TABLES_ADVICE),
        (_, Some(ConsumerError::Topology(_))) => Some(TOPOLOGY_ADVICE),
        _ => None,
    };
    CommandError::new(error, advice)
}

#[cfg(feature = "endpoints")]
async fn listen(address: &str, program: &Program) -> Result<(), CommandError> {
    use aftercommit::endpoints::Endpoints;

    const ADVICE: &str = "pass --listen a free port on an address of this machine";
    let failed = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::InvalidInput => CommandError::Usage(format!(
            "invalid --listen {address:?}; expected HOST:PORT, such as 127.0.0.1:9464"
        )),
        _ => CommandError::failed(format!("failed to listen on {address}: {error}"), ADVICE),
    };
    let listener = tokio::net::TcpListener::bind(address).await.map_err(failed)?;
    let endpoints = Endpoints::install().map_err(|error| CommandError::new(error, None))?;
    endpoints.watch_service(program.handle().clone());
    let address = listener.local_addr().map_err(failed)?;
    crate::output::err(format!("serving /metrics, /healthz and /readyz on http://{address}"));
    tokio::spawn(endpoints.serve(listener));
    Ok(())
}

#[cfg(not(feature = "endpoints"))]
async fn listen(_: &str, _: &Program) -> Result<(), CommandError> {
    Err(CommandError::NotCompiled(vec!["endpoints"]))
}
