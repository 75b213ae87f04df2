//! Exports the spans of `consume` and `relay` over OTLP, as OpenTelemetry's environment variables specify.

#[cfg(feature = "otel")]
mod client;
#[cfg(feature = "otel")]
mod export;

/// Without the feature `otel`, there is never an exporter.
#[cfg(not(feature = "otel"))]
mod export {
    use tracing_subscriber::layer::Identity;

    pub(crate) enum Exporter {}

    impl Exporter {
        pub(crate) const fn layer(&self) -> Identity {
            match *self {}
        }

        pub(crate) const fn flush(self) {
            match self {}
        }
    }
}

use aftercommit_diagnostics::command::CommandError;

pub(crate) use self::export::Exporter;
use crate::args::Command;

/// An environment variable that is set and not empty.
struct Variable {
    name: String,
    value: String,
}

impl Variable {
    fn read(name: &str) -> Option<Self> {
        let value = std::env::var_os(name)?.to_string_lossy().into_owned();
        (!value.is_empty()).then(|| Self { name: name.to_owned(), value })
    }

    /// The variable for traces takes precedence over the one for all signals.
    fn of_exporter(setting: &str) -> Option<Self> {
        Self::read(&format!("OTEL_EXPORTER_OTLP_TRACES_{setting}"))
            .or_else(|| Self::read(&format!("OTEL_EXPORTER_OTLP_{setting}")))
    }

    fn is(&self, value: &str) -> bool {
        self.value.trim().eq_ignore_ascii_case(value)
    }
}

/// The variable that names the collector, if the command is to export spans.
fn endpoint(command: &Command) -> Option<Variable> {
    let is_disabled = Variable::read("OTEL_SDK_DISABLED").is_some_and(|disabled| disabled.is("true"))
        || Variable::read("OTEL_TRACES_EXPORTER").is_some_and(|exporter| exporter.is("none"));
    Variable::of_exporter("ENDPOINT").filter(|_| command.service().is_some() && !is_disabled)
}

/// Starts the exporter, if the environment requests one.
#[cfg(feature = "otel")]
pub(crate) fn start(command: &Command) -> Result<Option<Exporter>, CommandError> {
    endpoint(command).as_ref().map(Exporter::start).transpose()
}

#[cfg(not(feature = "otel"))]
pub(crate) fn start(command: &Command) -> Result<Option<Exporter>, CommandError> {
    endpoint(command).map_or(Ok(None), |Variable { name, .. }| {
        Err(CommandError::Usage(format!("{name} is set, but this build lacks the feature; reinstall or rebuild aftercommit-cli with `--features otel`")))
    })
}
