//! Captures logs to show when a test fails.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tracing_subscriber::EnvFilter;

/// The maximum number of lines that a failure shows.
const MAX_LINES: usize = 300;

const FILTER: &str = "warn,aftercommit=info,sqlx=error";

/// The most recent log lines of all tests. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Log(Arc<Mutex<Lines>>);

#[derive(Default)]
struct Lines {
    last: VecDeque<String>,
    /// The total number of lines written.
    count: usize,
}

impl Log {
    /// Installs a subscriber that writes to stderr if `RUST_LOG` is set, and to this buffer otherwise.
    pub(super) fn begin() -> Self {
        let log = Self::default();
        // An existing subscriber is kept.
        let _ = if std::env::var_os("RUST_LOG").is_some() {
            let to_stderr = tracing_subscriber::fmt().with_env_filter(EnvFilter::from_default_env());
            to_stderr.with_writer(io::stderr).try_init()
        } else {
            let (to_buffer, writer) = (tracing_subscriber::fmt().with_ansi(false), log.clone());
            to_buffer.with_env_filter(EnvFilter::new(FILTER)).with_writer(move || writer.clone()).try_init()
        };
        log
    }

    /// The total number of lines written.
    pub(super) fn count(&self) -> usize {
        self.lines().count
    }

    /// The retained lines written after the first `count`.
    pub(super) fn since(&self, count: usize) -> String {
        let lines = self.lines();
        let new = (lines.count - count).min(lines.last.len());
        lines.last.iter().skip(lines.last.len() - new).map(String::as_str).collect()
    }

    fn lines(&self) -> MutexGuard<'_, Lines> {
        self.0.lock()
    }
}

/// The subscriber writes one line per call.
impl io::Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut lines = self.lines();
        lines.count += 1;
        if lines.last.len() == MAX_LINES {
            lines.last.pop_front();
        }
        lines.last.push_back(String::from_utf8_lossy(line).into_owned());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn log_keeps_the_most_recent_lines() {
        let mut log = Log::default();
        writeln(&mut log, 0..2);
        let start = log.count();
        writeln(&mut log, 2..4);
        assert_eq!(log.since(start), "2\n3\n");
        writeln(&mut log, 4..MAX_LINES + 4);
        assert_eq!(log.since(start).lines().count(), MAX_LINES);
        assert!(log.since(start).ends_with(&format!("{}\n", MAX_LINES + 3)));
    }

    fn writeln(log: &mut Log, numbers: std::ops::Range<usize>) {
        numbers.for_each(|number| log.write_all(format!("{number}\n").as_bytes()).unwrap());
    }
}
