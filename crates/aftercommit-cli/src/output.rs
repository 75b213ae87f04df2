//! Prints without panicking on a closed pipe (`| head`), so that a command still finishes and cleans up.

use std::fmt::Display;
use std::io::{ErrorKind, Write};
use std::sync::Mutex;

/// The first error writing to stdout, other than a closed pipe.
static WRITE_ERROR: Mutex<Option<std::io::Error>> = Mutex::new(None);

/// Prints a line to stdout.
pub(crate) fn out(text: impl Display) {
    let mut stdout = std::io::stdout().lock();
    record_write(writeln!(stdout, "{text}").and_then(|()| stdout.flush()));
}

/// Writes bytes to stdout.
pub(crate) fn raw(bytes: &[u8]) {
    let mut stdout = std::io::stdout().lock();
    record_write(stdout.write_all(bytes).and_then(|()| stdout.flush()));
}

/// Records the result of a write to stdout.
pub(crate) fn record_write(written: std::io::Result<()>) {
    if let (Err(error), Ok(mut write_error)) = (written, WRITE_ERROR.lock())
        && error.kind() != ErrorKind::BrokenPipe
    {
        write_error.get_or_insert(error);
    }
}

/// Prints a line to stderr.
pub(crate) fn err(text: impl Display) {
    let _ = writeln!(std::io::stderr().lock(), "{text}");
}

/// Takes the recorded write error, if any.
pub(crate) fn write_error() -> Option<std::io::Error> {
    WRITE_ERROR.lock().ok()?.take()
}
