//! Fault injection for brokers.

use std::sync::Arc;

use aftercommit_core::{Broker, BrokerWrapper, Publisher, Source};

use super::publisher::FaultyPublisher;
use super::script::Script;
use super::source::FaultySource;

/// A broker whose sources and publishers go through one [`Script`]. Opening, declaring and checking are not affected.
#[derive(Clone)]
pub struct FaultyBroker {
    inner: Arc<dyn Broker>,
    script: Script,
}

impl FaultyBroker {
    /// Wraps a broker.
    #[must_use]
    pub fn new(inner: Arc<dyn Broker>, script: Script) -> Self {
        Self { inner, script }
    }
}

impl BrokerWrapper for FaultyBroker {
    fn inner(&self) -> &dyn Broker {
        &*self.inner
    }

    fn wrap_source(&self, source: Box<dyn Source>) -> Box<dyn Source> {
        Box::new(FaultySource::new(source, self.script.clone()))
    }

    fn wrap_dead_letters(&self, source: Box<dyn Source>) -> Box<dyn Source> {
        self.wrap_source(source)
    }

    fn wrap_publisher(&self, publisher: Box<dyn Publisher>) -> Box<dyn Publisher> {
        Box::new(FaultyPublisher::new(publisher, self.script.clone()))
    }
}

impl std::fmt::Debug for FaultyBroker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FaultyBroker").field("product", &self.product()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
