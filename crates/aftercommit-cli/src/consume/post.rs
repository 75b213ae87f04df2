//! The consumer of a config file whose routes `post` their messages.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::core::ConsumerName;
use aftercommit::core::RouteSummary;
use aftercommit::http::Endpoint;
use aftercommit::inbox::InboxStore;
use aftercommit::inbox::driver::LeaseStore;
use aftercommit::{Consumer, Failure, Handled, Lease, LeaseHandler, Message, ServiceHandle};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_statements::{Effects, Mapping, install_mapping};
use async_trait::async_trait;

use crate::config::Posting;
use crate::output;

/// The library's default.
const MIN_DEADLINE: Duration = Duration::from_secs(60);
/// A request ends by its own timeout, which the deadline must not anticipate.
const DEADLINE_MARGIN: Duration = Duration::from_secs(5);

/// The endpoints of a config file.
pub(super) struct Posts {
    posting: Posting,
    /// By route.
    pub(super) endpoints: Vec<Option<Endpoint>>,
}

impl Posts {
    pub(super) fn new(posting: &Posting) -> Result<Self, CommandError> {
        Ok(Self { posting: posting.clone(), endpoints: posting.endpoints()? })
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
        let handler = Routes { mapping: Arc::clone(&mapping), endpoints: self.endpoints.clone() };
        let consumer = if posting.verifies {
            Consumer::verified(store, handler)
        } else {
            Consumer::leased(store, handler)
        };
        let deadline = MIN_DEADLINE.max(posting.timeout().unwrap_or_default() + DEADLINE_MARGIN);
        let mut consumer = consumer.deadline(Some(deadline));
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
        let endpoints: Vec<_> = self.endpoints.iter().flatten().collect();
        let mut connected = 0;
        for endpoint in &endpoints {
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

struct Routes {
    mapping: Arc<Mapping>,
    /// By route.
    endpoints: Vec<Option<Endpoint>>,
}

impl Routes {
    /// The mapping's converter has set the message's type.
    fn endpoint(&self, message: &Message) -> Result<Option<&Endpoint>, Failure> {
        let version = message.schema_version.as_deref();
        let route =
            self.mapping.route_of_version(message.event_type.as_deref(), version).map_err(Failure::poison)?;
        Ok(self.endpoints[route].as_ref())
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
        endpoint.post(lease.message(), lease.consumer(), lease.message_id().as_str()).await
    }

    async fn complete(&self, _: &mut S::Connection, (): &(), _: &Message) -> Result<Handled, Failure> {
        Ok(Handled::Applied)
    }

    fn result_without_writes(&self, (): &(), _: &Message) -> Option<Handled> {
        Some(Handled::Applied)
    }
}
