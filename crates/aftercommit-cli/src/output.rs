//! Prints without panicking on a closed pipe (`| head`), so that a command still finishes and cleans up.
//! Terminal controls are escaped, because much of what is printed quotes a message.

use std::fmt::Display;
use std::io::{ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use aftercommit::core::driver::is_terminal_control;
use aftercommit_diagnostics::command;
use parking_lot::Mutex;

pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

/// The first error writing to stdout, other than a closed pipe.
static WRITE_ERROR: Mutex<Option<std::io::Error>> = Mutex::new(None);

static IS_OPEN: AtomicBool = AtomicBool::new(true);

static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Whether every line on stderr must be a JSON object.
pub(crate) fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

#[cfg(feature = "json-logs")]
pub(crate) fn use_json() {
    IS_JSON.store(true, Ordering::Relaxed);
}

/// Whether every write to stdout has succeeded. A command that only prints can end otherwise.
pub(crate) fn is_open() -> bool {
    IS_OPEN.load(Ordering::Relaxed)
}

/// Prints a line to stdout.
pub(crate) fn out(text: impl Display) {
    let mut stdout = std::io::stdout().lock();
    record_write(writeln!(stdout, "{}", escaped(text)).and_then(|()| stdout.flush()));
}

/// Writes bytes to stdout.
pub(crate) fn raw(bytes: &[u8]) {
    let mut stdout = std::io::stdout().lock();
    record_write(stdout.write_all(bytes).and_then(|()| stdout.flush()));
}

/// Records the result of a write to stdout.
pub(crate) fn record_write(written: std::io::Result<()>) {
    IS_OPEN.fetch_and(written.is_ok(), Ordering::Relaxed);
    if let Err(error) = written
        && error.kind() != ErrorKind::BrokenPipe
    {
        WRITE_ERROR.lock().get_or_insert(error);
    }
}

/// Prints a line to stderr.
pub(crate) fn err(text: impl Display) {
    if is_json() {
        command::inform(text);
    } else {
        let _ = writeln!(std::io::stderr().lock(), "{}", escaped(text));
    }
}

/// Like [`err`], but a JSON log marks it as a warning.
pub(crate) fn warn(text: impl Display) {
    if is_json() {
        command::warn(text);
    } else {
        err(text);
    }
}

/// Prints a command's totals to stderr, at most once in each [`PROGRESS_INTERVAL`].
pub(crate) struct Progress {
    printed_at: Mutex<Instant>,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self { printed_at: Mutex::new(Instant::now()) }
    }

    pub(crate) fn report(&self, totals: impl FnOnce() -> String) {
        let mut printed_at = self.printed_at.lock();
        if printed_at.elapsed() >= PROGRESS_INTERVAL {
            err(format!("{} so far", totals()));
            *printed_at = Instant::now();
        }
    }
}

/// Escapes each terminal control except newline and tab. Inside a JSON string, the escape denotes the same character.
pub(crate) fn escaped(text: impl Display) -> String {
    let mut safe = String::new();
    for character in text.to_string().chars() {
        if is_terminal_control(character) && !matches!(character, '\n' | '\t') {
            safe.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            safe.push(character);
        }
    }
    safe
}

/// Takes the recorded write error, if any.
pub(crate) fn write_error() -> Option<std::io::Error> {
    WRITE_ERROR.lock().take()
}
