//! The consumer of a config file whose routes `post` their messages.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::http::Endpoint;
use aftercommit::inbox::InboxStore;
use aftercommit::inbox::lease::VerifyingStore;
use aftercommit::outbox::WakeHandle;
use aftercommit::{Consumer, Failure, Handled, Lease, LeaseHandler, Message};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_statements::{Effects, Mapping, install_mapping};
use async_trait::async_trait;

use crate::config::{Config, Posting};
use crate::output;

/// The library's default.
const MIN_DEADLINE: Duration = Duration::from_secs(60);
/// A request ends by its own timeout, which the deadline must not anticipate.
const DEADLINE_MARGIN: Duration = Duration::from_secs(5);

/// `relay` is woken after each message, because the application may have appended events.
pub(super) fn consumer<S: VerifyingStore>(
    store: S,
    (config, posting): (&Config, &Posting),
    mapping: &Arc<Mapping>,
    effects: Arc<Effects>,
    relay: Option<WakeHandle>,
) -> Result<Consumer<S>, CommandError> {
    let mapping = Arc::clone(mapping);
    let handler = Routes { mapping: Arc::clone(&mapping), endpoints: posting.endpoints()? };
    let consumer =
        if posting.verifies { Consumer::verified(store, handler) } else { Consumer::leased(store, handler) };
    let deadline = MIN_DEADLINE.max(posting.timeout().unwrap_or_default() + DEADLINE_MARGIN);
    let consumer =
        posting.lease.into_iter().fold(consumer, Consumer::lease_duration).deadline(Some(deadline));
    Ok(install_mapping(consumer, &mapping, &config.first().consumer).on_committed(move |message| {
        effects.committed(&mapping, message);
        relay.iter().for_each(WakeHandle::wake);
    }))
}

/// States at startup which guarantee is in force.
pub(super) fn describe(posting: &Posting) -> &'static str {
    if posting.verifies {
        "guarantee: each message takes effect once; it is acknowledged only after the application has committed its inbox record"
    } else {
        "guarantee: at least once, because verify = false; the application may get a message again, with the same Idempotency-Key"
    }
}

/// Connects to each endpoint, and returns what has been checked. An application that is not running is no fault of the file.
pub(super) async fn connect(posting: &Posting) -> Result<String, CommandError> {
    let endpoints = Vec::from_iter(posting.endpoints()?.into_iter().flatten());
    let mut connected = 0;
    for endpoint in &endpoints {
        match endpoint.check().await {
            Ok(()) => connected += 1,
            Err(failure) => output::warn(format!("warning: {}", failure.chain())),
        }
    }
    let plural = if endpoints.len() == 1 { "" } else { "s" };
    Ok(format!("connected to {connected} of {} endpoint{plural}\n{}", endpoints.len(), describe(posting)))
}

struct Routes {
    mapping: Arc<Mapping>,
    /// By route.
    endpoints: Vec<Option<Endpoint>>,
}

impl Routes {
    /// The mapping's converter has set the message's type.
    fn endpoint(&self, message: &Message) -> Result<Option<&Endpoint>, Failure> {
        let route = self.mapping.route(message.event_type.as_deref()).map_err(Failure::poison)?;
        Ok(self.endpoints[route].as_ref())
    }
}

#[async_trait]
impl<S: InboxStore> LeaseHandler<S> for Routes {
    type Output = ();

    fn ignores(&self, message: &Message) -> bool {
        matches!(self.endpoint(message), Ok(None))
    }

    fn routes(&self) -> Option<Vec<String>> {
        Some(self.mapping.describe_routes())
    }

    fn has_route(&self, event_type: Option<&str>, _version: Option<&str>) -> bool {
        self.mapping.route(event_type).is_ok()
    }

    async fn handle(&self, lease: &Lease) -> Result<(), Failure> {
        let Some(endpoint) = self.endpoint(lease.message())? else { return Ok(()) };
        endpoint.post(lease.message(), lease.consumer(), lease.idempotency_key()).await
    }

    async fn complete(&self, _: &mut S::Connection, (): &(), _: &Message) -> Result<Handled, Failure> {
        Ok(Handled::Applied)
    }

    fn result_without_writes(&self, (): &(), _: &Message) -> Option<Handled> {
        Some(Handled::Applied)
    }
}
