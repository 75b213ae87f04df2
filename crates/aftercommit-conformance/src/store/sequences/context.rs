//! Setup and assertions shared by the sequence tests.

use std::sync::Arc;

use aftercommit_core::driver::envelope::header;
use aftercommit_core::{BoxError, Broker, ConsumerName, Failure, Fault, HeaderValue, Message};
use aftercommit_inbox::driver::Session;
use aftercommit_inbox::{Handled, Handler, InboxStore, SequenceStore, Sequenced, sequenced};
use async_trait::async_trait;
use parking_lot::Mutex;

use crate::store::context::{self, CONSUMER, ids};
pub(super) use crate::store::context::{TestResult, ensure};
use crate::store::fixture::Ability;
use crate::store::sandbox::{Act, StoreSandbox};

pub(super) type Case<S> = crate::case::Case<TestContext<S>, Ability>;

/// One store over fresh tables.
pub(super) struct TestContext<S: SequenceStore> {
    pub(super) sandbox: Arc<dyn StoreSandbox<S>>,
    pub(super) store: S,
    pub(super) consumer: ConsumerName,
    pub(super) new_broker: fn() -> Arc<dyn Broker>,
}

impl<S: SequenceStore> TestContext<S> {
    pub(super) async fn open(
        sandbox: Arc<dyn StoreSandbox<S>>,
        new_broker: fn() -> Arc<dyn Broker>,
    ) -> Result<Self, BoxError> {
        let context::TestContext { sandbox, store, consumer } = context::TestContext::open(sandbox).await?;
        Ok(Self { sandbox, store, consumer, new_broker })
    }

    /// A `sequenced` handler for the default consumer. It skips events that are behind.
    pub(super) async fn sequenced_handler(&self) -> Result<Sequenced<S, Writer<S>>, BoxError> {
        self.sequenced_handler_for(CONSUMER).await
    }

    pub(super) async fn sequenced_handler_for(
        &self,
        consumer: &str,
    ) -> Result<Sequenced<S, Writer<S>>, BoxError> {
        let writer = Writer { sandbox: Arc::clone(&self.sandbox), calls: Calls::default() };
        Ok(sequenced(self.sandbox.store(3).await?, &ConsumerName::new(consumer)?, writer).skip_behind())
    }

    /// Handles an event as the consumer does: decode, claim, handle, prove, commit. Retries after a conflict.
    pub(super) async fn deliver(
        &self,
        handler: &impl Handler<S>,
        event: &Message,
    ) -> Result<Result<Handled, Failure>, BoxError> {
        if let Err(failure) = handler.decode(event) {
            return Ok(Err(failure));
        }
        let id = String::from_utf8_lossy(event.id.as_deref().unwrap_or_default()).into_owned();
        let ids = ids(&[id])?;
        let mut session = self.store.open().await?;
        loop {
            session.begin().await?;
            session.claim(&self.consumer, &ids.refs()).await?;
            let handled = handler.handle(session.connection(), event).await;
            let conflict = match &handled {
                Ok(_) => {
                    session.prove(&self.consumer, &ids.refs()).await?;
                    match session.commit().await {
                        Ok(()) => return Ok(handled),
                        Err(error) if error.fault() == Fault::Conflict => true,
                        Err(error) => return Err(error.into()),
                    }
                }
                Err(failure) => {
                    let fault = failure.source().and_then(|error| self.store.classify(error));
                    fault == Some(Fault::Conflict)
                }
            };
            session.rollback().await?;
            if !conflict {
                return Ok(handled);
            }
        }
    }

    pub(super) async fn expect(
        &self,
        handler: &impl Handler<S>,
        event: &Message,
        expected: Expected,
    ) -> TestResult {
        let found = self.deliver(handler, event).await?;
        let is_expected = match (&found, expected) {
            (Ok(found), Expected::Handled(expected)) => *found == expected,
            (Err(failure), Expected::Failed(text)) => failure.to_string() == text,
            _ => false,
        };
        ensure!(is_expected, "{}: expected {expected:?}, got {found:?}", name(event));
        Ok(())
    }
}

/// The expected result of handling an event.
#[derive(Clone, Copy, Debug)]
pub(super) enum Expected {
    Handled(Handled),
    /// The failure's class and reason.
    Failed(&'static str),
}

/// The names of the events that a handler was called for, in order.
#[derive(Clone, Debug, Default)]
pub(super) struct Calls(Arc<Mutex<Vec<String>>>);

impl Calls {
    pub(super) fn all(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}

/// Writes each event's name as an effect, then fails if the body is `fail`.
pub(super) struct Writer<S: InboxStore> {
    pub(super) sandbox: Arc<dyn StoreSandbox<S>>,
    pub(super) calls: Calls,
}

#[async_trait]
impl<S: InboxStore> Handler<S> for Writer<S> {
    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let name = name(message);
        self.calls.0.lock().push(name.clone());
        let written = self.sandbox.act(db, Act::Effect(&name)).await;
        written.map_err(|error| Failure::caused_by("writing an effect", error))?;
        match message.body.as_deref() {
            Some(b"fail") => Err(Failure::transient("it fails")),
            _ => Ok(Handled::Applied),
        }
    }
}

/// An event with an aggregate and a sequence number.
pub(super) fn event(id: &str, aggregate: &str, sequence: i64) -> Message {
    let mut event = Message::new("").with_id(id.to_owned());
    event.aggregate_id = Some(aggregate.to_owned());
    event.headers.set(header::SEQUENCE, sequence);
    event
}

/// Converts the sequence header to text, as a broker with text-only headers does.
pub(super) fn with_text_sequence(mut event: Message) -> Message {
    let number = event.headers.get(header::SEQUENCE).and_then(HeaderValue::as_i64).unwrap_or_default();
    event.headers.set(header::SEQUENCE, number.to_string());
    event
}

/// The aggregate id followed by the sequence number.
pub(super) fn name(event: &Message) -> String {
    let number = aftercommit_core::driver::envelope::text(&event.headers, header::SEQUENCE);
    format!("{}{}", event.aggregate_id.as_deref().unwrap_or("-"), number.as_deref().unwrap_or("-"))
}
