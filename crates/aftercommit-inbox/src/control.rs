//! Pauses and resumes consumers, and lists their instances.
//!
//! A paused instance finishes its messages in flight, releases the others and closes its source, as in a graceful shutdown. It holds
//! no delivery, so no broker timeout or delivery limit applies. [`Running::pause`](crate::Running::pause) pauses one instance, and
//! [`ConsumerControl`] all instances of a consumer:
//!
//! ```no_run
//! # use aftercommit_core::{BoxError, ConsumerName};
//! # async fn example(store: impl aftercommit_inbox::InboxStore) -> Result<(), BoxError> {
//! let control = store.consumer_control();
//! let billing = ConsumerName::new("billing")?;
//! control.pause(&billing, "the provider is under maintenance").await?;
//! control.resume(&billing).await?;
//! # Ok(()) }
//! ```

pub(crate) mod facts;
pub(crate) mod store;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(crate) use store::{Activity, ConsumerControl, Instance, InstanceState, Pause};

/// Pauses and resumes a [`Running`](crate::Running) consumer from another task. Clones control the same consumer.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PauseHandle(pub(crate) Vec<PauseRequests>);

impl PauseHandle {
    /// As [`Running::pause`](crate::Running::pause).
    pub fn pause(&self) {
        self.set(true);
    }

    /// As [`Running::resume`](crate::Running::resume).
    pub fn resume(&self) {
        self.set(false);
    }

    fn set(&self, is_paused: bool) {
        for requests in &self.0 {
            requests
                .update(|requests| std::mem::replace(&mut requests.by_application, is_paused) != is_paused);
        }
    }
}

/// Whether one subscription is to be paused. Each party ends only its own pause.
#[derive(Clone, Debug, Default)]
pub(crate) struct PauseRequests(watch::Sender<Requests>);

// `Health` and `Running` are unwind safe, and no panic can leave the requests half changed.
impl std::panic::UnwindSafe for PauseRequests {}
impl std::panic::RefUnwindSafe for PauseRequests {}

#[derive(Debug, Default)]
struct Requests {
    by_application: bool,
    by_operator: bool,
    /// Cancelled with the request, so that no handler starts after it.
    run: CancellationToken,
}

impl Requests {
    const fn any(&self) -> bool {
        self.by_application || self.by_operator
    }
}

impl PauseRequests {
    pub(crate) fn any(&self) -> bool {
        self.0.borrow().any()
    }

    /// Cancel safe.
    pub(crate) async fn until(&self, is_paused: bool) {
        // Cannot fail: `self` holds the sender.
        let _ = self.0.subscribe().wait_for(|requests| requests.any() == is_paused).await;
    }

    /// Has a current or later pause stop this run.
    pub(crate) fn attach(&self, run: CancellationToken) {
        self.update(|requests| {
            requests.run = run;
            false
        });
    }

    /// Returns whether that is a change.
    pub(crate) fn set_by_operator(&self, is_paused: bool) -> bool {
        self.update(|requests| std::mem::replace(&mut requests.by_operator, is_paused) != is_paused)
    }

    fn update(&self, change: impl FnOnce(&mut Requests) -> bool) -> bool {
        self.0.send_if_modified(|requests| {
            let is_changed = change(requests);
            if requests.any() {
                requests.run.cancel();
            }
            is_changed
        })
    }
}
