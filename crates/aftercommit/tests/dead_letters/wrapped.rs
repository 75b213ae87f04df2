//! A broker whose dead letters pass through another source.

use std::sync::Arc;

use aftercommit::Broker;
use aftercommit::core::{BrokerWrapper, Source};

pub(crate) fn wrap_dead_letters<S: Source + 'static>(
    inner: impl Broker + 'static,
    wrap: impl Fn(Box<dyn Source>) -> S + Send + Sync + 'static,
) -> Arc<dyn Broker> {
    Arc::new(WrappedBroker { inner: Box::new(inner), wrap: Box::new(move |source| Box::new(wrap(source))) })
}

type Wrap = dyn Fn(Box<dyn Source>) -> Box<dyn Source> + Send + Sync;

struct WrappedBroker {
    inner: Box<dyn Broker>,
    wrap: Box<Wrap>,
}

impl BrokerWrapper for WrappedBroker {
    fn inner(&self) -> &dyn Broker {
        &*self.inner
    }

    fn wrap_dead_letters(&self, source: Box<dyn Source>) -> Box<dyn Source> {
        (self.wrap)(source)
    }
}
