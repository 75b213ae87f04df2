use crate::LogLine;

/// Receives the progress of a run.
pub trait Watch: Send + Sync {
    /// Called with a human-readable progress message.
    fn step(&self, text: &str);

    /// Called with each log line.
    fn line(&self, line: &LogLine);
}
