//! Collects the spans and the log of the current thread, as an application's subscriber would.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use opentelemetry::trace::{SpanKind, TracerProvider as _};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use tempfile::NamedTempFile;
use tracing::subscriber::DefaultGuard;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt as _;

#[derive(Clone, Debug, Default)]
struct Exported(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Exported {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().unwrap().extend(batch);
        Ok(())
    }
}

pub(super) struct Collector {
    exported: Exported,
    log: NamedTempFile,
    _guard: DefaultGuard,
}

impl Collector {
    pub(super) fn install() -> Self {
        let (exported, log) = (Exported::default(), NamedTempFile::new().unwrap());
        let tracer =
            SdkTracerProvider::builder().with_simple_exporter(exported.clone()).build().tracer("test");
        let subscriber = tracing_subscriber::registry()
            .with(LevelFilter::INFO)
            .with(tracing_opentelemetry::layer().with_tracer(tracer))
            .with(tracing_subscriber::fmt::layer().with_ansi(false).with_writer(log.reopen().unwrap()));
        Self { exported, log, _guard: tracing::subscriber::set_default(subscriber) }
    }

    pub(super) fn log(&self) -> String {
        std::fs::read_to_string(self.log.path()).unwrap()
    }

    /// The finished spans with this name, which must be `N`.
    #[track_caller]
    pub(super) fn spans<const N: usize>(&self, name: &str) -> [SpanData; N] {
        self.select(|span| span.name == name)
    }

    #[track_caller]
    pub(super) fn spans_of<const N: usize>(&self, kind: SpanKind) -> [SpanData; N] {
        self.select(move |span| span.span_kind == kind)
    }

    #[track_caller]
    fn select<const N: usize>(&self, is_wanted: impl Fn(&&SpanData) -> bool) -> [SpanData; N] {
        let end = Instant::now() + Duration::from_secs(60);
        loop {
            let spans: Vec<_> = self.exported.0.lock().unwrap().iter().filter(&is_wanted).cloned().collect();
            // SQLite's worker thread can hold a span a moment longer than its caller.
            if spans.len() >= N || Instant::now() > end {
                return spans.try_into().unwrap();
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Empty if the span lacks it.
pub(super) fn attribute(span: &SpanData, name: &str) -> String {
    span.attributes
        .iter()
        .find(|pair| pair.key.as_str() == name)
        .map(|pair| pair.value.to_string())
        .unwrap_or_default()
}
