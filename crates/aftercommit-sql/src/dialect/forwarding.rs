//! Trait methods that are the same in every dialect. They are macros because a foreign trait allows no blanket implementation.

/// The methods of `InboxStore` that return the stores and the state that every dialect shares.
macro_rules! shared_stores {
    () => {
        fn shared_state(&self) -> aftercommit_inbox::driver::store::SharedState {
            self.0.sharing.consumers.clone()
        }

        fn failure_store(&self) -> Arc<dyn aftercommit_inbox::driver::failures::FailureStore> {
            Arc::new($crate::failures::FailureTables::new(Box::new(self.clone())))
        }

        fn failure_admin(&self) -> Arc<dyn aftercommit_inbox::driver::dead_letters::FailureAdmin> {
            Arc::new($crate::failures::admin::Admin(Box::new(self.clone())))
        }

        fn consumer_control(&self) -> Arc<dyn aftercommit_inbox::driver::control::ConsumerControl> {
            Arc::new($crate::control::ControlTables(Box::new(self.clone())))
        }
    };
}

/// Implements `FailureSession` for an `Executor` that has the method `remove_rows`.
macro_rules! impl_failure_session {
    ($session:ty) => {
        const _: () = {
            use aftercommit_inbox::driver::failures::{FailureSession, KeyId, Record, Scope, Transition};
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

                async fn contains(&mut self, row: i64) -> Result<bool, StoreError> {
                    storing::contains(self, row).await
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

/// Implements `InboxAdmin` for a `Database`. `$check` checks a role, and `$diagnose` returns its findings.
macro_rules! impl_inbox_admin {
    ($inbox:ty, $check:path, $diagnose:path) => {
        const _: () = {
            use aftercommit_core::{Finding, StoreError};
            use aftercommit_inbox::driver::admin::{InboxEntry, InboxFilter, Role, Summary};
            use $crate::inbox_admin;

            #[async_trait::async_trait]
            impl aftercommit_inbox::driver::InboxAdmin for $inbox {
                async fn check_role(&self, role: Role) -> Result<(), StoreError> {
                    $check(self, role).await
                }

                async fn list(
                    &self,
                    filter: &InboxFilter,
                    limit: usize,
                ) -> Result<Vec<InboxEntry>, StoreError> {
                    inbox_admin::list(self, filter, limit).await
                }

                async fn stats(&self, consumer: Option<&str>) -> Result<Vec<Summary>, StoreError> {
                    inbox_admin::stats(self, consumer).await
                }

                async fn retention_states(&self, consumer: Option<&str>) -> Result<Vec<Summary>, StoreError> {
                    inbox_admin::retention_states(self, consumer).await
                }

                async fn consumers(&self) -> Result<Vec<String>, StoreError> {
                    inbox_admin::consumers(self).await
                }

                async fn diagnose(&self) -> Result<Vec<Finding>, StoreError> {
                    $diagnose(self).await
                }
            }
        };
    };
}

/// Implements `OutboxAdmin` for an `AdminOutbox`.
macro_rules! impl_outbox_admin {
    ($outbox:ty) => {
        const _: () = {
            use aftercommit_core::Message;
            use aftercommit_outbox::admin::{Batch, Group, OutboxEntry, OutboxFilter};
            use $crate::outbox_admin::{self, Action, scheduled};

            #[async_trait::async_trait]
            impl aftercommit_outbox::OutboxAdmin for $outbox {
                async fn list(
                    &self,
                    filter: &OutboxFilter,
                    limit: usize,
                ) -> Result<Vec<OutboxEntry>, StoreError> {
                    outbox_admin::list(self.database(), filter, limit).await
                }

                async fn list_newest(
                    &self,
                    filter: &OutboxFilter,
                    before: Option<i64>,
                    limit: usize,
                ) -> Result<Vec<OutboxEntry>, StoreError> {
                    outbox_admin::list_newest(self.database(), filter, before, limit).await
                }

                async fn list_scheduled(
                    &self,
                    filter: &OutboxFilter,
                    limit: usize,
                ) -> Result<Vec<OutboxEntry>, StoreError> {
                    scheduled::list(self.database(), filter, limit).await
                }

                async fn show_scheduled(&self, id: &str) -> Result<Option<Message>, StoreError> {
                    scheduled::show(self.database(), id).await
                }

                async fn make_scheduled_due(&self, id: &str) -> Result<(), StoreError> {
                    scheduled::make_due(self, id).await
                }

                async fn cancel_scheduled(&self, batch: &Batch) -> Result<Vec<OutboxEntry>, StoreError> {
                    scheduled::cancel(self, batch).await
                }

                async fn scheduled_stats(&self, filter: &OutboxFilter) -> Result<Vec<Group>, StoreError> {
                    scheduled::stats(self.database(), filter).await
                }

                async fn show(&self, id: &str) -> Result<Option<(OutboxEntry, Message)>, StoreError> {
                    outbox_admin::show(self.database(), id).await
                }

                async fn retry(&self, batch: &Batch) -> Result<Vec<OutboxEntry>, StoreError> {
                    outbox_admin::change(self, Action::Retry, batch).await
                }

                async fn discard(&self, batch: &Batch) -> Result<Vec<OutboxEntry>, StoreError> {
                    outbox_admin::change(self, Action::Discard, batch).await
                }

                async fn discard_pending(&self, batch: &Batch) -> Result<Vec<OutboxEntry>, StoreError> {
                    outbox_admin::change(self, Action::DiscardPending, batch).await
                }

                async fn stats(&self, filter: &OutboxFilter) -> Result<Vec<Group>, StoreError> {
                    outbox_admin::stats(self.database(), filter).await
                }
            }
        };
    };
}

pub(super) use {impl_failure_session, impl_inbox_admin, impl_outbox_admin, shared_stores};
