//! Combines concurrent calls into one, as a group commit does. Subscriptions run their periodic work at the same instants for this.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_core::driver::chain;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

/// How long the first caller waits for others.
const LINGER: Duration = Duration::from_millis(5);

/// SQLite allows 500 terms in a compound query.
const MAX_MEMBERS: usize = 100;

/// The group of each call that can still be joined.
pub(crate) struct Groups<T, R>(Mutex<HashMap<&'static str, Weak<Group<T, R>>>>);

struct Group<T, R> {
    members: Mutex<Vec<T>>,
    result: OnceCell<Result<Arc<R>, StoreError>>,
}

impl<T, R> Default for Groups<T, R> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone + PartialEq, R> Groups<T, R> {
    /// Returns the index of `member` in its group, and the result of one caller's `run`, which begins after all have joined.
    ///
    /// If that caller is cancelled, another repeats the run, so it must be idempotent.
    pub(crate) async fn run<F: Future<Output = Result<R, StoreError>>>(
        &self,
        call: &'static str,
        member: T,
        run: impl FnOnce(Vec<T>) -> F,
    ) -> Result<(usize, Arc<R>), StoreError> {
        let (group, index) = self.join(call, member);
        let lead = || async {
            tokio::time::sleep(LINGER).await;
            self.0.lock().retain(|_, open| open.as_ptr() != Arc::as_ptr(&group));
            let members = group.members.lock().clone();
            run(members).await.map(Arc::new)
        };
        match group.result.get_or_init(lead).await {
            Ok(result) => Ok((index, Arc::clone(result))),
            Err(error) => Err(StoreError::new(error.fault(), chain(error))),
        }
    }

    fn join(&self, call: &'static str, member: T) -> (Arc<Group<T, R>>, usize) {
        let mut open = self.0.lock();
        let group = open
            .get(call)
            .and_then(Weak::upgrade)
            .filter(|group| group.members.lock().len() < MAX_MEMBERS)
            .unwrap_or_else(|| Arc::new(Group { members: Mutex::default(), result: OnceCell::new() }));
        open.insert(call, Arc::downgrade(&group));
        let mut members = group.members.lock();
        let index = members.iter().position(|other| *other == member).unwrap_or_else(|| {
            members.push(member);
            members.len() - 1
        });
        (Arc::clone(&group), index)
    }
}
