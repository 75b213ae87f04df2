//! Captures this process's log, which is the only trace of some events.

use std::io::{Result, Write};

use parking_lot::{Mutex, MutexGuard};
use tracing::Level;

use crate::until::{TIMEOUT, until_true};

static LOG: Mutex<String> = Mutex::new(String::new());

fn captured() -> MutexGuard<'static, String> {
    LOG.lock()
}

struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, text: &[u8]) -> Result<usize> {
        captured().push_str(&String::from_utf8_lossy(text));
        Ok(text.len())
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

/// Call before anything relevant is logged.
pub fn capture() {
    let log = tracing_subscriber::fmt().with_ansi(false).with_max_level(Level::INFO);
    // Another test may have installed the subscriber.
    let _ = tracing::subscriber::set_global_default(log.with_writer(|| LogWriter).finish());
}

/// Counts the lines with all these words.
pub fn count(words: &[&str]) -> usize {
    captured().lines().filter(|line| words.iter().all(|word| line.contains(word))).count()
}

/// Waits for a line with all these words.
pub async fn wait_for(words: &[&str]) {
    until_true(&format!("a log line with {words:?}"), TIMEOUT, || count(words) > 0).await;
}
