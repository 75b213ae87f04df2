//! Output. Who reads it may have gone (`| head`): a run goes on then, and removes at its end what it made.

use std::fmt::Display;
use std::io::{ErrorKind, Write};
use std::sync::Mutex;

/// Why the standard output could not be written, where that is more than a reader who has enough.
static WRITE_ERROR: Mutex<Option<std::io::Error>> = Mutex::new(None);

/// A line on the standard output.
pub(crate) fn out(text: impl Display) {
    let mut stdout = std::io::stdout().lock();
    record_write(writeln!(stdout, "{text}").and_then(|()| stdout.flush()));
}

/// Bytes on the standard output, as they are.
pub(crate) fn raw(bytes: &[u8]) {
    let mut stdout = std::io::stdout().lock();
    record_write(stdout.write_all(bytes).and_then(|()| stdout.flush()));
}

/// Notes what came of writing on the standard output.
pub(crate) fn record_write(written: std::io::Result<()>) {
    if let (Err(error), Ok(mut write_error)) = (written, WRITE_ERROR.lock())
        && error.kind() != ErrorKind::BrokenPipe
    {
        write_error.get_or_insert(error);
    }
}

/// A line on the standard error.
pub(crate) fn err(text: impl Display) {
    let _ = writeln!(std::io::stderr().lock(), "{text}");
}

/// What was to be said on the standard output and could not be.
pub(crate) fn write_error() -> Option<std::io::Error> {
    WRITE_ERROR.lock().ok()?.take()
}
