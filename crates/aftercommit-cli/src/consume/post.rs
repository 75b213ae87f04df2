//! The consumer of a config file whose routes `post` their messages.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use aftercommit::core::ConsumerName;
use aftercommit::core::RouteSummary;
use aftercommit::http::Endpoint;
use aftercommit::inbox::InboxStore;
use aftercommit::inbox::driver::LeaseStore;
use aftercommit::inbox::lease::CalleeId;
use aftercommit::{Consumer, Failure, Handled, Lease, LeaseHandler, Message, ServiceHandle};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mapping::Decoder;
use aftercommit_mapping::source::Part;
use aftercommit_statements::{Effects, Mapping, install_mapping};
use async_trait::async_trait;
use serde_json::value::RawValue;

use crate::config::{Endpoints, Posting};
use crate::output;

/// The library's default.
const MIN_DEADLINE: Duration = Duration::from_secs(60);
/// A request ends by its own timeout, which the deadline must not anticipate.
const DEADLINE_MARGIN: Duration = Duration::from_secs(5);

/// The endpoints of a config file.
pub(super) struct Posts {
    posting: Posting,
    max_batch: usize,
    endpoints: Endpoints,
}

impl Posts {
    pub(super) fn new(posting: &Posting, max_batch: usize) -> Result<Self, CommandError> {
        Ok(Self { posting: posting.clone(), max_batch, endpoints: posting.endpoints()? })
    }

    /// Returns the endpoints, which decode bodies as the mapping does.
    pub(super) fn endpoints(&self, mapping: &Mapping) -> Endpoints {
        let reads_body = mapping.decodes(&Part::Body);
        let with_decoder = |endpoint: &Endpoint| {
            let decoder = mapping.decoder.clone();
            let sends_batches = self.max_batch > 1 && !endpoint.is_external();
            endpoint.clone().batch_format(sends_batches || self.posting.has_batch_format).decode_with(
                move |body, is_declared_opaque| {
                    if is_declared_opaque && !reads_body { None } else { decoded_json(&decoder, body) }
                },
            )
        };
        let distinct = self.endpoints.distinct.iter().map(with_decoder).collect();
        Endpoints { distinct, of_routes: self.endpoints.of_routes.clone() }
    }

    /// The service's relay is woken after each message, because the application may have appended events.
    pub(super) fn consumer<S: LeaseStore>(
        &self,
        store: S,
        name: &ConsumerName,
        mapping: &Arc<Mapping>,
        effects: Arc<Effects>,
        service: ServiceHandle,
    ) -> Consumer<S> {
        let posting = &self.posting;
        let mapping = Arc::clone(mapping);
        let handler = Routes { mapping: Arc::clone(&mapping), endpoints: self.endpoints(&mapping) };
        let consumer = if posting.verifies {
            Consumer::verified(store, handler)
        } else {
            Consumer::leased(store, handler)
        };
        let deadline = MIN_DEADLINE.max(posting.timeout().unwrap_or_default() + DEADLINE_MARGIN);
        let mut consumer = consumer.deadline(Some(deadline)).max_batch(self.max_batch);
        if let Some(lease) = posting.lease {
            consumer = consumer.lease_duration(lease);
        }
        install_mapping(consumer, &mapping, name).on_committed(move |message| {
            effects.committed(&mapping, message);
            service.wake_relay();
        })
    }

    /// Connects to each endpoint, and returns what has been checked. An application that is not running is no fault of the file.
    pub(super) async fn connect(&self) -> String {
        let endpoints = &self.endpoints.distinct;
        let mut connected = 0;
        for endpoint in endpoints {
            match endpoint.check().await {
                Ok(()) => connected += 1,
                Err(failure) => output::warn(format!("warning: {}", failure.chain())),
            }
        }
        let plural = if endpoints.len() == 1 { "" } else { "s" };
        format!(
            "connected to {connected} of {} endpoint{plural}\n{}",
            endpoints.len(),
            self.posting.describe()
        )
    }
}

/// Returns `None` if the body needs no decoding, or is not JSON after that.
fn decoded_json(decoder: &Decoder, body: &[u8]) -> Option<Vec<u8>> {
    let text = decoder.body(body).ok()?;
    let is_changed = matches!(text, Cow::Owned(_)) || text.len() != body.len();
    (is_changed && serde_json::from_slice::<&RawValue>(&text).is_ok()).then(|| text.into_owned())
}

struct Routes {
    mapping: Arc<Mapping>,
    endpoints: Endpoints,
}

impl Routes {
    /// The mapping's converter has set the message's type.
    fn endpoint(&self, message: &Message) -> Result<Option<&Endpoint>, Failure> {
        let version = message.schema_version.as_deref();
        let route =
            self.mapping.route_of_version(message.event_type.as_deref(), version).map_err(Failure::poison)?;
        Ok(self.endpoints.of_route(route))
    }
}

#[async_trait]
impl<S: InboxStore> LeaseHandler<S> for Routes {
    type Output = ();

    fn ignores(&self, message: &Message) -> bool {
        matches!(self.endpoint(message), Ok(None))
    }

    fn routes(&self) -> Option<Vec<RouteSummary>> {
        Some(self.mapping.describe_routes())
    }

    fn has_route(&self, event_type: Option<&str>, version: Option<&str>) -> bool {
        self.mapping.route_of_version(event_type, version).is_ok()
    }

    async fn handle(&self, lease: &Lease) -> Result<(), Failure> {
        let Some(endpoint) = self.endpoint(lease.message())? else { return Ok(()) };
        LeaseHandler::<S>::handle(endpoint, lease).await
    }

    fn callee(&self, message: &Message) -> Option<CalleeId> {
        LeaseHandler::<S>::callee(self.endpoint(message).ok()??, message)
    }

    async fn handle_batch(&self, leases: &[Lease]) -> Result<(), Failure> {
        let Some(first) = leases.first() else { return Ok(()) };
        let Some(endpoint) = self.endpoint(first.message())? else { return Ok(()) };
        LeaseHandler::<S>::handle_batch(endpoint, leases).await
    }

    async fn complete(&self, _: &mut S::Connection, (): &(), _: &Message) -> Result<Handled, Failure> {
        Ok(Handled::Applied)
    }

    fn result_without_writes(&self, (): &(), _: &Message) -> Option<Handled> {
        Some(Handled::Applied)
    }
}
