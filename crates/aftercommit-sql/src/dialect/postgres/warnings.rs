//! Detects a WARNING from the server, which sqlx exposes only as a tracing event.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{LazyLock, Once};

use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber, dispatcher};

const TARGET: &str = "sqlx::postgres::notice";

/// The second is never used. With a single dispatcher, tracing asks only the current thread's subscriber whether a call site is
/// enabled, and caches that, so a warning elsewhere could disable ours.
static DETECTORS: LazyLock<[Dispatch; 2]> =
    LazyLock::new(|| [Dispatch::new(Detector), Dispatch::new(Detector)]);

thread_local! {
    static WARNED: Cell<bool> = const { Cell::new(false) };
}

/// Whether the server sent a warning during a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Warned {
    No,
    Yes,
    Unknown,
}

/// Runs a call of the driver, whose tracing events do not reach the application meanwhile.
pub(crate) async fn detect(
    call: impl Future<Output = Result<(), sqlx::Error>>,
) -> Result<Warned, sqlx::Error> {
    if !is_possible() {
        static LOGGED: Once = Once::new();
        LOGGED.call_once(|| {
            tracing::warn!(
                "cannot detect a cancelled wait for the synchronous standby, so each commit waits twice; install a tracing subscriber"
            );
        });
        return call.await.map(|()| Warned::Unknown);
    }
    let mut call = pin!(call);
    let mut warned = Warned::No;
    poll_fn(|context| {
        let polled = dispatcher::with_default(&DETECTORS[0], || call.as_mut().poll(context));
        if WARNED.take() {
            warned = Warned::Yes;
        }
        polled
    })
    .await?;
    Ok(warned)
}

/// Setting any subscriber permanently stops tracing from forwarding to `log`, which would silence a program that relies on it.
fn is_possible() -> bool {
    let uses_only_log =
        log::max_level() != log::LevelFilter::Off && dispatcher::get_default(Dispatch::is::<NoSubscriber>);
    STATIC_MAX_LEVEL >= LevelFilter::WARN && !uses_only_log
}

struct Detector;

impl Subscriber for Detector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::WARN && metadata.target() == TARGET
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn event(&self, event: &Event<'_>) {
        if self.enabled(event.metadata()) {
            WARNED.set(true);
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
