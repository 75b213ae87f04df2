//! Writes a child process's log lines to stdout.

use std::collections::{HashMap, HashSet};
use std::io::Write;
use std::sync::Arc;
use std::time::Instant;

use aftercommit::core::{Hint, Redelivered};
use aftercommit::{Lease, Message};
use parking_lot::Mutex;
use time::OffsetDateTime;

use crate::LogLine;
use crate::context::{CONSUMER, PRODUCER, RunContext};
use crate::database::{HandlerLog, RunDatabase};
use crate::order::id_of;

/// The code that a shell reports for SIGKILL.
pub(crate) const CRASH_EXIT_CODE: u8 = 137;

/// The kind of process that sends a message.
#[derive(Clone, Copy)]
pub(crate) enum Sender {
    Producer,
    Relay,
}

/// The log of one process. Clones share its state.
#[derive(Clone)]
pub(crate) struct Journal(Arc<Shared>);

struct Shared {
    ctx: RunContext,
    db: Option<Arc<dyn RunDatabase>>,
    /// Received deliveries, by message id.
    open: Mutex<HashMap<String, Receipt>>,
    /// Ids that the handler has processed and that are not yet acknowledged.
    handled: Mutex<HashSet<String>>,
    /// The delivery to name in the crash line.
    current: Mutex<Option<Receipt>>,
    /// Held while acknowledging and while logging new deliveries, so that an acknowledgement is logged before the
    /// delivery that it made room for. A relay holds it while it publishes.
    broker_lock: tokio::sync::Mutex<()>,
}

/// The fields of one delivery's log lines.
#[derive(Clone)]
pub(crate) struct Receipt {
    pub(crate) message: Arc<Message>,
    redelivered: &'static str,
    attempt: String,
    since: Instant,
}

impl Journal {
    pub(crate) fn new(ctx: &RunContext, db: Option<Arc<dyn RunDatabase>>) -> Self {
        Self(Arc::new(Shared {
            ctx: ctx.clone(),
            db,
            open: Mutex::default(),
            handled: Mutex::default(),
            current: Mutex::default(),
            broker_lock: tokio::sync::Mutex::default(),
        }))
    }

    pub(crate) async fn broker_lock(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.0.broker_lock.lock().await
    }

    /// Logs a step of a message on its way to the broker.
    pub(crate) fn sent(&self, sender: Sender, message: &Message, since: Instant, status: &str) {
        write(&self.sender_line(sender, message, since, status).with("level", "info"));
    }

    /// Injects a crash after the last step that [`sent`](Self::sent) logged.
    pub(crate) fn crash_after(&self, sender: Sender, message: &Message, since: Instant) -> ! {
        write(&self.sender_line(sender, message, since, "crash_injected").with("level", "error"));
        self.crash()
    }

    fn sender_line(&self, sender: Sender, message: &Message, since: Instant, status: &str) -> LogLine {
        let origin = match sender {
            Sender::Producer => "producer",
            Sender::Relay => "relay",
        };
        with_message(self.line(origin, PRODUCER, since, status), message)
    }

    /// Builds a delivery's log fields, reading its attempt number from the database.
    pub(crate) async fn receipt(
        &self,
        message: &Arc<Message>,
        redelivered: Redelivered,
        hint: Hint,
    ) -> Receipt {
        let attempt = match &self.0.db {
            Some(db) => db.attempt(&id_of(message)).await.ok(),
            None => None,
        };
        let redelivered = match redelivered {
            // This flag depends on how much the crashed consumer had prefetched, and logs must be reproducible.
            Redelivered::No if hint == Hint::FirstTime => "unknown",
            Redelivered::No => "false",
            Redelivered::Yes => "true",
            Redelivered::Unknown => "unknown",
        };
        let attempt = attempt.map(|attempt| attempt.to_string()).unwrap_or_default();
        Receipt { message: Arc::clone(message), redelivered, attempt, since: Instant::now() }
    }

    pub(crate) fn received(&self, receipt: &Receipt) {
        self.0.open.lock().insert(id_of(&receipt.message), receipt.clone());
        self.log(receipt, "info", "received");
    }

    /// Logs why a delivery is about to be acknowledged. Returns whether this process ran its handler.
    pub(crate) fn settling(&self, receipt: &Receipt) -> bool {
        *self.0.current.lock() = Some(receipt.clone());
        let fresh = self.0.handled.lock().remove(&id_of(&receipt.message));
        if fresh {
            self.log(receipt, "info", "business_committed");
        } else {
            self.log(receipt, "warn", "duplicate_skipped");
        }
        fresh
    }

    pub(crate) fn done(&self, receipt: &Receipt) {
        self.log(receipt, "info", "done");
    }

    /// An event of a lease handler.
    pub(crate) fn leased(&self, lease: &Lease, level: &str, status: &str) {
        let line = with_message(self.line("consumer", CONSUMER, Instant::now(), status), lease.message());
        let line =
            line.with("messageId", lease.message_id().as_str()).with("attempt", lease.attempt().to_string());
        write(&line.with("level", level).with("consumer", CONSUMER));
    }

    /// Logs the current delivery, if any, and exits without settling, releasing or closing anything.
    pub(crate) fn crash(&self) -> ! {
        if let Some(receipt) = self.0.current.lock().take() {
            self.log(&receipt, "error", "crash_injected");
        }
        std::process::exit(CRASH_EXIT_CODE.into())
    }

    fn log(&self, receipt: &Receipt, level: &str, status: &str) {
        let line = with_message(self.line("consumer", CONSUMER, receipt.since, status), &receipt.message);
        let line = line.with("level", level).with("consumer", CONSUMER).with("attempt", &receipt.attempt);
        write(&line.with("redelivered", receipt.redelivered));
    }

    fn line(&self, who: &str, service: &str, since: Instant, status: &str) -> LogLine {
        with_context(LogLine::of(who), &self.0.ctx)
            .with("service", service)
            .with("durationMs", since.elapsed().as_millis().to_string())
            .with("status", status)
    }
}

impl HandlerLog for Journal {
    fn handling(&self, message: &Message) {
        let receipt = self.0.open.lock().get(&id_of(message)).cloned();
        *self.0.current.lock() = receipt;
    }

    fn handled(&self, message: &Message) {
        self.0.handled.lock().insert(id_of(message));
    }
}

/// The log line for an effect that the lab found in the database.
pub(crate) fn snapshot(ctx: &RunContext, message_id: &str, order: &str, since: Instant) -> LogLine {
    with_context(LogLine::of("lab"), ctx)
        .with("level", "info")
        .with("service", "aftercommit-lab")
        .with("messageId", message_id)
        .with("aggregateId", order)
        .with("consumer", CONSUMER)
        .with("durationMs", since.elapsed().as_millis().to_string())
        .with("status", "snapshot")
}

fn with_context(line: LogLine, ctx: &RunContext) -> LogLine {
    line.with("timestamp", now())
        .with("product", &ctx.product)
        .with("lab", &ctx.lab)
        .with("destination", &ctx.destination)
        .with("routingKey", ctx.routing_key())
}

fn with_message(line: LogLine, message: &Message) -> LogLine {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    line.with("messageId", id_of(message))
        .with("eventType", text(&message.event_type))
        .with("schemaVersion", text(&message.schema_version))
        .with("aggregateId", text(&message.aggregate_id))
        .with("traceId", text(&message.trace_id))
        .with("correlationId", text(&message.correlation_id))
}

/// The time in UTC as RFC 3339, to the millisecond.
pub(crate) fn now() -> String {
    let now = OffsetDateTime::now_utc();
    let (year, month, day) = now.to_calendar_date();
    let (hour, minute, second, milli) = now.to_hms_milli();
    let month = u8::from(month);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z")
}

/// Ignores errors: the process notices the lab's death through stdin.
fn write(line: &LogLine) {
    // A single write, because stdout is unbuffered during exit and a concurrent thread could leave half a line.
    let _ = std::io::stdout().lock().write_all(format!("{line}\n").as_bytes());
}
