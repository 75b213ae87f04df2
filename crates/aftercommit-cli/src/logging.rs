//! Sends the log to stderr, as text or as JSON.

use std::fmt::Debug;
use std::io::{self, Write};

use aftercommit_diagnostics::command::{CommandError, STATUS};
use tracing::field::Field;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::filter::{FilterExt as _, LevelFilter, Targets, filter_fn};
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer};

use crate::args::{Command, LogFormat};
use crate::output;
use crate::telemetry::{self, Exporter};

/// Errors, stalled destinations and warnings about a database URL or the audit log. lapin is off because it logs intentional
/// disconnects as errors, and so are failed events, which `relay` prints in more detail.
const DEFAULT_FILTER: &str = "error,lapin=off,aftercommit_outbox::shipment=off,aftercommit_outbox::silent=info,aftercommit_sql::url=warn,\
    aftercommit_inbox::audit=warn";

/// The log is the only way that the warnings of `relay` and `consume` reach the operator.
const SERVICE_FILTER: &str = "aftercommit=warn";

/// An operator waits for the line that ends a move to another broker, so it is logged whatever the filter is.
const MOVE_FILTER: &str = "aftercommit_inbox::deployment::broker_move=info";

/// The notice that a migration is building a large index, which can take minutes.
const INDEX_FILTER: &str = "aftercommit_sql::index=info";

/// The demo's planned failures would push its link off the screen.
const DEMO_FILTER: &str = "aftercommit_inbox::lane::failure=off";

/// `RUST_LOG` replaces the default filter. Returns the span exporter, if there is one, for the caller to flush.
pub(crate) fn init(command: &Command) -> Result<Option<Exporter>, CommandError> {
    let more = match command {
        _ if command.service().is_some() => SERVICE_FILTER,
        Command::Migrate(_) => INDEX_FILTER,
        Command::Demo(args) if args.console => DEMO_FILTER,
        _ => "",
    };
    let value = std::env::var_os("RUST_LOG").filter(|value| !value.is_empty());
    let parse = |filter: &str| EnvFilter::try_new(format!("{filter},{STATUS}=info,{MOVE_FILTER}")).ok();
    let given = value.map(|value| value.to_str().and_then(parse));
    let is_invalid = matches!(given, Some(None));
    let filter = given
        .flatten()
        .unwrap_or_else(|| EnvFilter::new(format!("{STATUS}=info,{MOVE_FILTER},{DEFAULT_FILTER},{more}")));
    let filter = filter.and(filter_fn(has_no_credentials).with_max_level_hint(LevelFilter::TRACE));
    let log = tracing_subscriber::fmt::layer().with_ansi(false).with_writer(|| EventWriter);
    let log = match command.service().map(|service| service.log_format).unwrap_or_default() {
        LogFormat::Text => log.boxed(),
        #[cfg(feature = "json-logs")]
        LogFormat::Json => {
            output::use_json();
            log.json().flatten_event(true).with_span_list(false).boxed()
        }
        #[cfg(not(feature = "json-logs"))]
        LogFormat::Json => return Err(CommandError::NotCompiled(vec!["json-logs"])),
    };
    // A failure is reported only once the log is installed, so that it has the log's format.
    let exporter = telemetry::start(command);
    let is_json = output::is_json();
    let is_logged = filter_fn(move |metadata| is_json || metadata.target() != STATUS)
        .with_max_level_hint(LevelFilter::TRACE);
    // Not optional layers: an absent one has no filter, so every span would be created, also with no layer to receive it.
    let mut layers = vec![log.with_filter(filter.and(is_logged)).boxed()];
    if !is_json {
        layers.push(StatusLines.with_filter(Targets::new().with_target(STATUS, Level::INFO)).boxed());
    }
    layers.extend(exporter.as_ref().ok().and_then(Option::as_ref).map(|it| it.layer().boxed()));
    tracing_subscriber::registry().with(layers).init();
    // The parent of a child process has already warned.
    if is_invalid && !matches!(command, Command::Role) {
        output::warn("ignoring the invalid filter in RUST_LOG; use, for example, RUST_LOG=info");
    }
    // Not an error, because a platform may set the variables for all of its processes.
    Ok(exporter.inspect_err(|error| output::warn(format!("exporting no spans: {error}"))).unwrap_or_default())
}

/// Applies in addition to `RUST_LOG`. At DEBUG and TRACE, client libraries log URLs, frames and headers with credentials in
/// several encodings, so those levels are limited to targets that are known to be safe.
fn has_no_credentials(metadata: &Metadata<'_>) -> bool {
    match metadata.target() {
        // Its warnings quote lines of the password file and the values of unknown URL parameters.
        target if target.starts_with("sqlx_postgres::options") => false,
        // Statements, without their parameters.
        "sqlx::query" => true,
        target => target.starts_with("aftercommit") || *metadata.level() <= Level::INFO,
    }
}

/// Prints the engines' messages to the operator as the commands print their own, without a time, level or target.
struct StatusLines;

impl<S: Subscriber> Layer<S> for StatusLines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut |_: &Field, text: &dyn Debug| output::err(format_args!("{text:?}")));
    }
}

/// Writes each event as one line, whatever a client library has put in it. The formatter writes an event in one call.
struct EventWriter;

impl Write for EventWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let line = String::from_utf8_lossy(event).trim_end_matches('\n').replace('\n', r"\n");
        io::stderr().write_all(format!("{}\n", output::escaped(line)).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
