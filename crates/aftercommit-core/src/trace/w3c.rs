//! Moves W3C trace context between spans and headers.
//!
//! It does not use the global propagator, which does nothing unless the application sets one.

use opentelemetry::Context;
use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator as _};
use opentelemetry::trace::TraceContextExt as _;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

use crate::headers::Headers;

pub(super) fn set_parent(span: &Span, headers: &Headers) {
    if let Some(context) = extract(headers) {
        // Fails only if the application has no OpenTelemetry layer.
        let _ = span.set_parent(context);
    }
}

pub(super) fn add_link(span: &Span, headers: &Headers) {
    if let Some(context) = extract(headers) {
        span.add_link(context.span().span_context().clone());
    }
}

pub(super) fn inject(span: &Span, headers: &mut Headers) {
    TraceContextPropagator::new().inject_context(&span.context(), &mut Writer(headers));
}

/// The caller may be in a span of OpenTelemetry's own API or of `tracing`.
pub(super) fn with_current(headers: &Headers) -> Option<Headers> {
    let context = valid(Context::current()).or_else(|| valid(Span::current().context()))?;
    let mut headers = headers.clone();
    TraceContextPropagator::new().inject_context(&context, &mut Writer(&mut headers));
    Some(headers)
}

fn extract(headers: &Headers) -> Option<Context> {
    valid(TraceContextPropagator::new().extract_with_context(&Context::new(), &Reader(headers)))
}

fn valid(context: Context) -> Option<Context> {
    let is_valid = context.span().span_context().is_valid();
    is_valid.then_some(context)
}

struct Reader<'a>(&'a Headers);

impl Extractor for Reader<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.as_str()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.iter().map(|(name, _)| name).collect()
    }
}

struct Writer<'a>(&'a mut Headers);

impl Injector for Writer<'_> {
    fn set(&mut self, key: &str, value: String) {
        // An empty `tracestate` means nothing, and some brokers refuse empty values.
        if value.is_empty() {
            self.0.remove(key);
        } else {
            self.0.set(key, value);
        }
    }
}
