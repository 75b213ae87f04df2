//! Setup and assertions shared by the store tests.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxError, ConsumerName, Fault, MessageId, StoreError};
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session;

use super::fixture::Ability;
use super::sandbox::{Act, StoreSandbox};
use crate::support::within;
pub(crate) use crate::support::{TestResult, ensure};

pub(crate) type Sandbox<S> = Arc<dyn StoreSandbox<S>>;
pub(crate) type Case<S> = crate::case::Case<Sandbox<S>, Ability>;

pub(crate) const CONSUMER: &str = "billing";

/// One store over fresh tables.
pub(crate) struct TestContext<S: InboxStore> {
    pub(crate) sandbox: Arc<dyn StoreSandbox<S>>,
    pub(crate) store: S,
    pub(crate) consumer: ConsumerName,
}

impl<S: InboxStore> TestContext<S> {
    pub(crate) async fn open(sandbox: Arc<dyn StoreSandbox<S>>) -> Result<Self, BoxError> {
        Self::with_connections(sandbox, 6).await
    }

    pub(crate) async fn with_connections(
        sandbox: Arc<dyn StoreSandbox<S>>,
        connections: u32,
    ) -> Result<Self, BoxError> {
        let store = sandbox.store(connections).await?;
        sandbox.migrate(&store).await?;
        Ok(Self { sandbox, store, consumer: ConsumerName::new(CONSUMER)? })
    }

    /// A session inside a transaction.
    pub(crate) async fn begin(&self) -> Result<S::Session, BoxError> {
        let mut session = self.store.open().await?;
        session.begin().await?;
        Ok(session)
    }

    /// A session inside a transaction that claimed these ids, all of which must be new.
    pub(crate) async fn claimed(&self, ids: &Ids) -> Result<S::Session, BoxError> {
        let mut session = self.begin().await?;
        let results = session.claim(&self.consumer, &ids.refs()).await?;
        ensure!(results.iter().all(|is_new| *is_new), "claiming new ids returned {results:?}");
        Ok(session)
    }

    pub(crate) async fn act(&self, session: &mut S::Session, act: Act<'_>) -> TestResult {
        self.sandbox.act(session.connection(), act).await
    }

    /// Proves and commits.
    pub(crate) async fn finish(&self, session: &mut S::Session, ids: &Ids) -> TestResult {
        session.prove(&self.consumer, &ids.refs()).await?;
        Ok(session.commit().await?)
    }

    /// Handles ids as the consumer does: claim, one effect per new id, proof, commit. Retries after a conflict.
    pub(crate) async fn handle(&self, session: &mut S::Session, ids: &Ids) -> Result<Handled, BoxError> {
        let mut conflicts = 0;
        loop {
            match self.try_handle(session, ids).await {
                Ok(new) => return Ok(Handled { new, conflicts }),
                Err(error) if fault_of(error.as_ref()) == Some(Fault::Conflict) => conflicts += 1,
                Err(error) => return Err(error),
            }
            session.rollback().await?;
        }
    }

    async fn try_handle(&self, session: &mut S::Session, ids: &Ids) -> Result<usize, BoxError> {
        session.begin().await?;
        let results = session.claim(&self.consumer, &ids.refs()).await?;
        let new =
            Ids(ids.0.iter().zip(results).filter(|(_, is_new)| *is_new).map(|(id, _)| id.clone()).collect());
        for id in &new.0 {
            self.act(session, Act::Effect(id.as_str())).await?;
        }
        self.finish(session, &new).await?;
        Ok(new.0.len())
    }

    pub(crate) async fn within<T>(&self, what: &str, future: impl Future<Output = T>) -> Result<T, BoxError> {
        within(self.sandbox.patience(), what, future).await
    }

    /// Waits until the sandbox's stores have no open transaction.
    pub(crate) async fn until_none_is_open(&self) -> TestResult {
        let none_open = async {
            while self.sandbox.open_transactions().await? > 0 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            Ok::<_, BoxError>(())
        };
        self.within("all transactions to end", none_open).await?
    }

    pub(crate) async fn expect_effects(&self, expected: &[&str]) -> TestResult {
        let found = self.sandbox.effects().await?;
        ensure!(found == expected, "expected the effects {expected:?}, got {found:?}");
        Ok(())
    }

    pub(crate) async fn expect_claims(&self, expected: &Ids) -> TestResult {
        let found = self.sandbox.claims().await?;
        let expected: BTreeSet<_> =
            expected.0.iter().map(|id| (CONSUMER.to_owned(), id.as_str().to_owned())).collect();
        ensure!(
            found.iter().cloned().collect::<BTreeSet<_>>() == expected && found.len() == expected.len(),
            "expected the claims {expected:?}, got {found:?}"
        );
        Ok(())
    }

    /// Checks that the session can still handle a new message.
    pub(crate) async fn expect_usable(&self, session: &mut S::Session) -> TestResult {
        let ids = ids(&["afterwards"])?;
        let handled = self.within("a follow-up message", self.handle(session, &ids)).await??;
        ensure!(handled.new == 1, "the follow-up message was reported as a duplicate");
        let effects = self.sandbox.effects().await?;
        ensure!(effects.iter().any(|effect| effect == "afterwards"), "the follow-up commit left no effect");
        Ok(())
    }
}

/// The result of [`TestContext::handle`].
pub(crate) struct Handled {
    /// The number of new ids.
    pub(crate) new: usize,
    /// The number of retries after a conflict.
    pub(crate) conflicts: usize,
}

/// Sorted, distinct ids, as [`Session`] requires.
#[derive(Clone, Debug)]
pub(crate) struct Ids(pub(crate) Vec<MessageId>);

impl Ids {
    pub(crate) fn refs(&self) -> Vec<&MessageId> {
        self.0.iter().collect()
    }
}

pub(crate) fn ids<T: AsRef<str>>(ids: &[T]) -> Result<Ids, BoxError> {
    let ids: BTreeSet<_> = ids.iter().map(|id| MessageId::new(id.as_ref())).collect::<Result<_, _>>()?;
    Ok(Ids(ids.into_iter().collect()))
}

pub(crate) fn id(text: &str) -> Result<MessageId, BoxError> {
    Ok(MessageId::new(text)?)
}

/// `0000`, `0001`, …
pub(crate) fn numbers(count: usize) -> Result<Ids, BoxError> {
    ids(&(0..count).map(|number| format!("{number:04}")).collect::<Vec<_>>())
}

/// The fault of a call that must have failed.
pub(crate) fn fault<T>(result: Result<T, StoreError>) -> Result<Fault, BoxError> {
    match result {
        Ok(_) => Err("expected the call to fail".into()),
        Err(error) => Ok(error.fault()),
    }
}

pub(crate) fn expect_fault<T>(what: &str, result: Result<T, StoreError>, expected: Fault) -> TestResult {
    match result {
        Ok(_) => Err(format!("{what} succeeded instead of failing as {expected:?}").into()),
        Err(error) if error.fault() == expected => Ok(()),
        Err(error) => {
            let text = aftercommit_core::driver::chain(&error);
            Err(format!("{what} failed as {:?} instead of {expected:?}: {text}", error.fault()).into())
        }
    }
}

fn fault_of(error: &(dyn std::error::Error + 'static)) -> Option<Fault> {
    error.downcast_ref::<StoreError>().map(StoreError::fault)
}
