//! The SQL and the settings that the databases share.

use std::time::Duration;

use aftercommit::outbox::{OutboxStore, Relay};

pub(super) const HOLDER_LEASE: Duration = Duration::from_secs(2);
/// Long enough for a first publish on a busy machine: a timeout would publish the event once more.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest lease that the relay accepts with that timeout, because the run waits for it after the crash.
const RELAY_LEASE: Duration = Duration::from_secs(20);

/// One event per claim, so that the first relay publishes the first event.
pub(super) fn relay<S: OutboxStore>(outbox: S) -> Relay<S> {
    Relay::new(outbox).lanes(1).batch(1).publish_within(PUBLISH_TIMEOUT).lease(RELAY_LEASE)
}

/// On PostgreSQL and SQLite, inserts an inbox record unless it exists.
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub(super) const RECORD: &str =
    "INSERT INTO inbox_messages (consumer_name, message_id) VALUES ($1, $2) ON CONFLICT DO NOTHING";

/// Implements [`RunDatabase`](super::RunDatabase) for a type that has a `store` field and the inherent items
/// `create_storage`, `remove_storage`, `storage_resources` and `VERSION`.
///
/// The literals are the dialect's first two placeholders and its 64-bit type in a cast. `$record` inserts an inbox record, and
/// affects no row if it exists.
macro_rules! impl_run_database {
    ($database:ty, $store:ty, $connection:ty, [$first:literal, $second:literal], $bigint:literal, $record:expr) => {
        #[async_trait::async_trait]
        impl super::RunDatabase for $database {
            async fn version(&self) -> Result<String, CommandError> {
                let version = sqlx::query_scalar(Self::VERSION).fetch_one(self.store.pool()).await;
                version.map_err(doing("reading the database version"))
            }

            async fn create(&self) -> Result<(), CommandError> {
                self.create_storage().await?;
                self.store.migrate().await.map_err(doing("creating the inbox tables"))?;
                for sql in [
                    "CREATE TABLE effects (message_id text NOT NULL, order_id text NOT NULL)",
                    "CREATE TABLE orders (message_id text NOT NULL)",
                ] {
                    let created = sqlx::query(sql).execute(self.store.pool()).await;
                    created.map_err(doing("creating the business tables"))?;
                }
                Ok(())
            }

            async fn remove(&self) -> Result<(), CommandError> {
                self.remove_storage().await
            }

            fn resources(&self) -> Vec<crate::resource::Resource> {
                Self::storage_resources(self)
            }

            async fn effects(&self) -> Result<Vec<(String, String)>, CommandError> {
                let sql = "SELECT message_id, order_id FROM effects ORDER BY message_id";
                let found = sqlx::query_as(sql).fetch_all(self.store.pool()).await;
                found.map_err(doing("reading the effects"))
            }

            async fn processed(&self) -> Result<u64, CommandError> {
                let sql = concat!("SELECT count(*) FROM inbox_messages WHERE consumer_name = ", $first);
                let found = sqlx::query_scalar(sql).bind(CONSUMER).fetch_one(self.store.pool()).await;
                let found: i64 = found.map_err(doing("counting inbox records"))?;
                Ok(found.unsigned_abs())
            }

            async fn attempt(&self, id: &str) -> Result<u64, CommandError> {
                let sql = concat!(
                    "SELECT CAST(failures AS ",
                    $bigint,
                    ") FROM inbox_attempts",
                    " WHERE consumer_name = ",
                    $first,
                    " AND message_id = ",
                    $second
                );
                let found = sqlx::query_scalar(sql).bind(CONSUMER).bind(id);
                let found = found.fetch_optional(self.store.pool()).await;
                let failures: Option<i64> = found.map_err(doing("reading the attempts"))?;
                Ok(1 + failures.unwrap_or_default().unsigned_abs())
            }

            async fn start(
                &self,
                broker: std::sync::Arc<dyn aftercommit::Broker>,
                subscription: aftercommit::Subscription,
                log: Box<dyn super::HandlerLog>,
                trigger: crate::crash_trigger::CrashTrigger,
            ) -> Result<aftercommit::Running, aftercommit::ConsumerError> {
                let business = Business { log, trigger };
                let consumer = Consumer::new(self.store.clone(), business).lanes(1).max_batch(1);
                super::common::for_experiment(consumer).start(broker, subscription).await
            }

            async fn start_holder(
                &self,
                broker: std::sync::Arc<dyn aftercommit::Broker>,
                subscription: aftercommit::Subscription,
                call: Box<dyn super::ExternalCall>,
            ) -> Result<aftercommit::Running, aftercommit::ConsumerError> {
                let consumer = Consumer::leased(self.store.clone(), call).lanes(1).deadline(None);
                let consumer = consumer.lease_duration(super::common::HOLDER_LEASE);
                super::common::for_experiment(consumer).start(broker, subscription).await
            }

            async fn start_relay(
                &self,
                broker: std::sync::Arc<dyn aftercommit::Broker>,
            ) -> Result<aftercommit::outbox::Running, aftercommit::outbox::RelayError> {
                super::common::relay(self.store.outbox()).start(broker).await
            }

            async fn place(
                &self,
                message: &Message,
                event: Option<aftercommit::outbox::Event>,
            ) -> Result<(), CommandError> {
                let failed = || doing("committing an order");
                let mut transaction = self.store.pool().begin().await.map_err(failed())?;
                let order = sqlx::query(concat!("INSERT INTO orders (message_id) VALUES (", $first, ")"));
                order.bind(id_of(message)).execute(&mut *transaction).await.map_err(failed())?;
                if let Some(event) = event {
                    let (outbox, events) = (self.store.outbox(), [event]);
                    let appended =
                        aftercommit::outbox::OutboxStore::append(&outbox, &mut *transaction, &events);
                    appended.await.map_err(doing("appending an event"))?;
                }
                transaction.commit().await.map_err(failed())
            }

            async fn orders(&self) -> Result<Vec<String>, CommandError> {
                let found = sqlx::query_scalar("SELECT message_id FROM orders").fetch_all(self.store.pool());
                found.await.map_err(doing("reading the orders"))
            }

            async fn pending_events(&self) -> Result<u64, CommandError> {
                let backlog = aftercommit::outbox::OutboxStore::backlog(&self.store.outbox()).await;
                Ok(backlog.map_err(doing("reading the outbox"))?.pending)
            }

            fn inbox(&self) -> &dyn aftercommit::inbox::driver::InboxAdmin {
                &self.store
            }

            async fn is_writable(&self) -> bool {
                sqlx::query("DELETE FROM effects WHERE false").execute(self.store.pool()).await.is_ok()
            }

            async fn write_effect(&self, message: &Message) -> Result<(), CommandError> {
                let conn = self.store.pool().acquire().await;
                let mut conn = conn.map_err(doing("acquiring a connection"))?;
                effect(&mut conn, message).await.map_err(doing("writing the effect"))
            }

            async fn write_record(&self, id: &str) -> Result<(), CommandError> {
                let written = sqlx::query($record).bind(CONSUMER).bind(id).execute(self.store.pool()).await;
                written.map(drop).map_err(doing("writing the inbox record"))
            }

            async fn is_recorded(&self, id: &str) -> Result<bool, CommandError> {
                let sql = concat!(
                    "SELECT count(*) FROM inbox_messages",
                    " WHERE consumer_name = ",
                    $first,
                    " AND message_id = ",
                    $second
                );
                let found =
                    sqlx::query_scalar(sql).bind(CONSUMER).bind(id).fetch_one(self.store.pool()).await;
                let found: i64 = found.map_err(doing("reading the inbox"))?;
                Ok(found > 0)
            }

            async fn write_both(&self, message: &Message) -> Result<bool, CommandError> {
                let both = async {
                    let mut transaction = self.store.pool().begin().await?;
                    let record = sqlx::query($record).bind(CONSUMER).bind(id_of(message));
                    if record.execute(&mut *transaction).await?.rows_affected() == 0 {
                        return Ok(false);
                    }
                    effect(&mut transaction, message).await?;
                    transaction.commit().await?;
                    Ok::<_, sqlx::Error>(true)
                };
                both.await.map_err(doing("writing the inbox record and the effect"))
            }
        }

        /// The handler of `inventory-service`, which inserts one row.
        struct Business {
            log: Box<dyn super::HandlerLog>,
            trigger: crate::crash_trigger::CrashTrigger,
        }

        #[async_trait::async_trait]
        impl Handler<$store> for Business {
            async fn handle(&self, db: &mut $connection, message: &Message) -> Result<Handled, Failure> {
                self.log.handling(message);
                effect(db, message).await?;
                self.log.handled(message);
                self.trigger.pass(crate::plan::CrashAt::InHandler).await;
                Ok(Handled::Applied)
            }
        }

        #[async_trait::async_trait]
        impl aftercommit::LeaseHandler<$store> for Box<dyn super::ExternalCall> {
            type Output = bool;

            async fn handle(&self, lease: &aftercommit::Lease) -> Result<bool, Failure> {
                self.call(lease).await
            }

            async fn complete(
                &self,
                db: &mut $connection,
                writes: &bool,
                message: &Message,
            ) -> Result<Handled, Failure> {
                if *writes {
                    effect(db, message).await?;
                }
                Ok(Handled::Applied)
            }
        }

        async fn effect(db: &mut $connection, message: &Message) -> Result<(), sqlx::Error> {
            let sql =
                concat!("INSERT INTO effects (message_id, order_id) VALUES (", $first, ", ", $second, ")");
            let order = message.aggregate_id.as_deref().unwrap_or_default();
            sqlx::query(sql).bind(id_of(message)).bind(order).execute(db).await.map(drop)
        }
    };
}

pub(super) use impl_run_database;

/// An experiment counts each attempt, keeps every record, and reports an unavailable server at once.
pub(super) const fn for_experiment<S: aftercommit::inbox::InboxStore>(
    consumer: aftercommit::Consumer<S>,
) -> aftercommit::Consumer<S> {
    consumer.without_circuit_breaker().prune(false).wait_for_servers(false)
}
