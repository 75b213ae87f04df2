//! Trait methods that are the same in every dialect. They are macros because a foreign trait allows no blanket implementation.

/// The methods of `InboxStore` that return its optional stores.
macro_rules! optional_stores {
    () => {
        fn failure_store(&self) -> Option<Arc<dyn aftercommit_inbox::failures::FailureStore>> {
            Some(Arc::new($crate::failures::FailureTables(Box::new(self.clone()))))
        }

        fn failure_admin(&self) -> Option<Arc<dyn aftercommit_inbox::failures::FailureAdmin>> {
            Some(Arc::new($crate::failures::admin::Admin(Box::new(self.clone()))))
        }

        fn consumer_control(&self) -> Option<Arc<dyn aftercommit_inbox::control::ConsumerControl>> {
            Some(Arc::new($crate::control::ControlTables(Box::new(self.clone()))))
        }

        fn progress_store(&self) -> Option<Arc<dyn aftercommit_inbox::retention::ProgressStore>> {
            Some(Arc::new($crate::progress::ProgressTables(Box::new(self.clone()))))
        }
    };
}

/// Implements `FailureSession` for an `Executor` that has the method `remove_rows`.
macro_rules! impl_failure_session {
    ($session:ty) => {
        const _: () = {
            use aftercommit_inbox::failures::{FailureSession, KeyId, Record, Scope, Transition};
            use $crate::failures::storing;

            #[async_trait::async_trait]
            impl FailureSession for $session {
                async fn store(
                    &mut self,
                    scope: &Scope,
                    record: &Record,
                    row: Option<i64>,
                    transition: &Transition,
                ) -> Result<(), StoreError> {
                    storing::store(self, scope, record, row, transition).await
                }

                async fn blocked(&mut self, scope: &Scope, keys: &[KeyId]) -> Result<Vec<KeyId>, StoreError> {
                    storing::blocked(self, scope, keys).await
                }

                async fn append(&mut self, scope: &Scope, records: &[Record]) -> Result<bool, StoreError> {
                    storing::append(self, scope, records).await
                }

                async fn remove(&mut self, rows: &[i64]) -> Result<Vec<i64>, StoreError> {
                    self.remove_rows(rows).await
                }
            }
        };
    };
}

/// Implements `OutboxAdmin` for an outbox that has the methods `fetch` and `change`. The other arguments decode its rows.
macro_rules! impl_outbox_admin {
    ($outbox:ty, $entry:path, $with_message:path, $counts:path) => {
        const _: () = {
            use aftercommit_outbox::admin::Filter;
            use $crate::outbox_admin::row_limit;

            #[async_trait::async_trait]
            impl aftercommit_outbox::OutboxAdmin for $outbox {
                async fn list(&self, filter: &Filter, limit: usize) -> Result<Vec<Entry>, StoreError> {
                    self.fetch("listing events", |sql| sql.list(filter, row_limit(limit)), $entry).await
                }

                async fn list_scheduled(
                    &self,
                    filter: &Filter,
                    limit: usize,
                ) -> Result<Vec<Entry>, StoreError> {
                    let limit = row_limit(limit);
                    self.fetch("listing scheduled events", |sql| sql.list_scheduled(filter, limit), $entry)
                        .await
                }

                async fn show(&self, id: &str) -> Result<Option<(Entry, Message)>, StoreError> {
                    Ok(self.fetch("reading an event", |sql| sql.show(id), $with_message).await?.pop())
                }

                async fn retry(&self, batch: &Batch) -> Result<Vec<Entry>, StoreError> {
                    self.change("retrying events", Action::Retry, batch).await
                }

                async fn discard(&self, batch: &Batch) -> Result<Vec<Entry>, StoreError> {
                    self.change("discarding events", Action::Discard, batch).await
                }

                async fn discard_pending(&self, batch: &Batch) -> Result<Vec<Entry>, StoreError> {
                    self.change("discarding events", Action::DiscardPending, batch).await
                }

                async fn stats(&self, filter: &Filter) -> Result<Vec<Group>, StoreError> {
                    self.fetch("counting events", |sql| sql.stats(filter), $counts).await
                }
            }
        };
    };
}

pub(super) use {impl_failure_session, impl_outbox_admin, optional_stores};
