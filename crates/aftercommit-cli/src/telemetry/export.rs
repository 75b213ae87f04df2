//! Batches the library's spans on a thread of their own. A full queue drops spans, so a collector never delays a message.

use std::time::Duration;

use aftercommit_diagnostics::command::CommandError;
use opentelemetry::Key;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{SpanExporter, WithHttpConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::Subscriber;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::registry::LookupSpan;
use ureq::http::Uri;

use super::Variable;
use super::client::Client;
use crate::output;

const NAME: &str = "aftercommit";

/// Only these spans are known to hold no body, error text or secret.
const SPAN_TARGET: &str = "aftercommit_core::trace";

const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Exporter(SdkTracerProvider);

impl Exporter {
    pub(super) fn start(endpoint: &Variable) -> Result<Self, CommandError> {
        check_protocol()?;
        // The exporter's own error would quote the URL, which can hold a password.
        let invalid = || {
            let name = &endpoint.name;
            CommandError::Usage(format!("{name} is not an HTTP URL; use, for example, http://localhost:4318"))
        };
        let uri: Uri = endpoint.value.parse().map_err(|_| invalid())?;
        if !matches!(uri.scheme_str(), Some("http" | "https")) {
            return Err(invalid());
        }
        if uri.scheme_str() == Some("https") && !cfg!(feature = "otel-tls") {
            return Err(CommandError::Usage(format!(
                "{} needs HTTPS; reinstall or rebuild aftercommit-cli with `--features otel-tls`",
                endpoint.name
            )));
        }
        let client = Client::new(endpoint)?;
        let exporter =
            SpanExporter::builder().with_http().with_http_client(client).build().map_err(|_| invalid())?;
        Ok(Self(SdkTracerProvider::builder().with_resource(resource()).with_batch_exporter(exporter).build()))
    }

    /// Has its own filter, so that `RUST_LOG` does not affect it and no log event becomes part of a span.
    pub(crate) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>(&self) -> impl Layer<S> + use<S> {
        let filter = filter_fn(|metadata| metadata.is_span() && metadata.target() == SPAN_TARGET);
        tracing_opentelemetry::layer()
            .with_tracer(self.0.tracer(NAME))
            .with_location(false)
            .with_target(false)
            .with_threads(false)
            .with_tracked_inactivity(false)
            .with_filter(filter.with_max_level_hint(LevelFilter::INFO))
    }

    /// Exports the remaining spans. Blocks for at most [`FLUSH_TIMEOUT`].
    pub(crate) fn flush(self) {
        if self.0.shutdown_with_timeout(FLUSH_TIMEOUT).is_err() {
            output::warn(format!(
                "failed to export the last spans within {FLUSH_TIMEOUT:?}; check the collector"
            ));
        }
    }
}

fn check_protocol() -> Result<(), CommandError> {
    match Variable::of_exporter("PROTOCOL") {
        Some(protocol) if !protocol.is("http/protobuf") => Err(CommandError::Usage(format!(
            "{} is {:?}, but spans can be exported only as http/protobuf; set it to that and use the collector's HTTP port \
             (usually 4318), or set OTEL_SDK_DISABLED=true",
            protocol.name, protocol.value
        ))),
        _ => Ok(()),
    }
}

/// A service name in `OTEL_SERVICE_NAME` or `OTEL_RESOURCE_ATTRIBUTES` takes precedence.
fn resource() -> Resource {
    let detected = Resource::builder().build();
    match detected.get(&Key::from_static_str("service.name")) {
        Some(name) if !name.as_str().starts_with("unknown_service") => detected,
        _ => Resource::builder().with_service_name(NAME).build(),
    }
}
