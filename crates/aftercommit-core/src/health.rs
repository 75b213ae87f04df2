//! Health status of components.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use parking_lot::Mutex;

/// The health status of one component. Clones share the status, and reading it never waits for I/O.
#[derive(Clone, Debug)]
pub struct Signal {
    part: &'static str,
    down: Arc<Mutex<Option<String>>>,
}

// The status is replaced as a whole, so a panic cannot leave it half written.
impl UnwindSafe for Signal {}
impl RefUnwindSafe for Signal {}

impl Signal {
    /// Creates a signal that is down for the given reason.
    #[must_use]
    pub fn new(part: &'static str, reason: impl Into<String>) -> Self {
        Self { part, down: Arc::new(Mutex::new(Some(reason.into()))) }
    }

    /// Creates a signal that is up.
    #[must_use]
    pub fn up(part: &'static str) -> Self {
        Self { part, down: Arc::default() }
    }

    /// Returns the name of the component.
    #[must_use]
    pub const fn part(&self) -> &'static str {
        self.part
    }

    /// Marks the component as healthy.
    pub fn set_up(&self) {
        *self.down.lock() = None;
    }

    /// Marks the component as unhealthy. The reason must not contain secrets.
    pub fn set_down(&self, reason: impl Into<String>) {
        *self.down.lock() = Some(reason.into());
    }

    /// Returns `true` if the component is healthy.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.reason().is_none()
    }

    /// Returns why the component is unhealthy, or `None` if it is healthy.
    #[must_use]
    pub fn reason(&self) -> Option<String> {
        self.down.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clones_share_the_state() {
        let signal = Signal::new("source", "connecting");
        let other = signal.clone();
        assert_eq!(other.reason().as_deref(), Some("connecting"));
        signal.set_up();
        assert!(other.is_up());
        other.set_down("gone");
        assert_eq!(signal.reason().as_deref(), Some("gone"));
    }
}
