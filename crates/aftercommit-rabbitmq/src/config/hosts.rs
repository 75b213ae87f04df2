//! The nodes of a cluster, and which of them to try first.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) port: u16,
}

/// At least one host. Clones share the preferred one, so that only the first connection waits for a node that is down.
#[derive(Clone, Debug)]
pub(crate) struct Hosts {
    all: Vec<Host>,
    preferred: Arc<AtomicUsize>,
}

impl Hosts {
    pub(super) fn new(all: Vec<Host>) -> Self {
        Self { all, preferred: Arc::default() }
    }

    /// Every host once, starting with the preferred one.
    pub(crate) fn in_order(&self) -> Vec<Host> {
        self.all
            .iter()
            .cycle()
            .skip(self.preferred.load(Ordering::Relaxed))
            .take(self.all.len())
            .cloned()
            .collect()
    }

    /// Prefers the host after this one.
    pub(crate) fn avoid(&self, host: &Host) {
        if let Some(index) = self.all.iter().position(|known| known == host) {
            self.preferred.store((index + 1) % self.all.len(), Ordering::Relaxed);
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, port } = self;
        if name.contains(':') { write!(f, "[{name}]:{port}") } else { write!(f, "{name}:{port}") }
    }
}

impl fmt::Display for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.all.iter().map(Host::to_string).collect::<Vec<_>>().join(","))
    }
}
