//! The fixtures of the model store, and the virtual time in which its tests run.

use std::any::Any;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use aftercommit_conformance::driver::inbox::{Effect, InboxFixture, InboxSandbox};
use aftercommit_conformance::driver::store::{Ability, Act, Attempts, Lost, StoreFixture, StoreSandbox};
use aftercommit_core::driver::Diagnostics;
use aftercommit_core::driver::environment::{self, Environment};
use aftercommit_core::{BoxError, ConsumerName, Failure, Message, MessageId};
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::dead_letters::Query;
use aftercommit_inbox::driver::InboxAdmin as _;
use aftercommit_inbox::driver::admin::{InboxEntry, InboxFilter, State};
use aftercommit_inbox::driver::dead_letters::Detail;
use aftercommit_model_store::{Change, Command, Connection, Database, Edit, Loss, ModelStore, Reply};
use async_trait::async_trait;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng as _};
use time::OffsetDateTime;
use tokio::time::Instant;

/// Runs a test on this thread with a paused clock, which the wall time follows, and with seeded randomness.
pub fn in_virtual_time<T>(test: impl Future<Output = T>) -> T {
    let runtime = crate::memory::runtime().unwrap();
    let process = Process {
        epoch: OffsetDateTime::now_utc(),
        started_at: runtime.block_on(async { Instant::now() }),
        random: Mutex::new(StdRng::seed_from_u64(0)),
        state: OnceLock::new(),
    };
    environment::scope(Arc::new(process), move || runtime.block_on(test))
}

struct Process {
    epoch: OffsetDateTime,
    started_at: Instant,
    random: Mutex<StdRng>,
    state: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl Environment for Process {
    fn now_utc(&self) -> OffsetDateTime {
        self.epoch + self.started_at.elapsed()
    }

    fn with_rng(&self, draw: &mut dyn FnMut(&mut dyn Rng)) {
        draw(&mut *self.random.lock().unwrap());
    }

    fn process_state(&self) -> &OnceLock<Box<dyn Any + Send + Sync>> {
        &self.state
    }
}

const NO_MIGRATIONS: &str = "the model's tables always exist";
const ALWAYS_DURABLE: &str = "every commit of the model is durable";

/// Creates a database for each test of the store suite or the inbox suite.
#[derive(Clone, Copy, Debug)]
pub struct Fixture;

#[async_trait]
impl StoreFixture<ModelStore> for Fixture {
    async fn sandbox(&self, _: &str) -> Result<Arc<dyn StoreSandbox<ModelStore>>, BoxError> {
        Ok(Arc::new(Sandbox::default()))
    }

    fn absent(&self) -> Vec<(Ability, &'static str)> {
        vec![
            (Ability::EndInStatement, "as on PostgreSQL, a failed statement leaves the transaction open"),
            (Ability::GuardedCommit, "as on PostgreSQL, a handler's COMMIT is refused only in a batch"),
            (Ability::DeferredConstraints, "the model has no constraints"),
            (Ability::RaisedCodes, "the model runs no SQL"),
            (Ability::UnsafeTransactions, ALWAYS_DURABLE),
            (Ability::UnsafeSettings, ALWAYS_DURABLE),
            (Ability::Migrations, NO_MIGRATIONS),
        ]
    }
}

#[async_trait]
impl InboxFixture for Fixture {
    type Store = ModelStore;

    fn product(&self) -> &'static str {
        "model"
    }

    async fn open(&self, _: &str) -> Result<Arc<dyn InboxSandbox<ModelStore>>, BoxError> {
        Ok(Arc::new(Sandbox::default()))
    }
}

/// The database of one test.
#[derive(Debug)]
pub struct Sandbox {
    database: Database,
    writes: Arc<Mutex<Vec<String>>>,
    /// The writes that were decoded so far, because tests poll thousands of them.
    effects: Mutex<Vec<Effect>>,
    next_commit_loss: Arc<Mutex<Option<Loss>>>,
}

impl Default for Sandbox {
    fn default() -> Self {
        let (writes, effects, next_commit_loss) = Default::default();
        let sandbox =
            Self { database: Database::new(environment::now_utc()), writes, effects, next_commit_loss };
        let (writes, loss) = (Arc::clone(&sandbox.writes), Arc::clone(&sandbox.next_commit_loss));
        sandbox.database.set_observer(move |_, change| {
            if let Change::Write { value } = change {
                writes.lock().unwrap().push(value);
            }
        });
        // Latency makes transactions overlap. Writes have none, because even tokio's shortest would make a batch slow.
        sandbox.database.set_interceptor(move |statement| Reply {
            latency: Duration::from_millis(if statement.name == "write" { 0 } else { 2 }),
            loss: loss.lock().unwrap().take_if(|_| statement.commits),
        });
        sandbox
    }
}

impl Sandbox {
    async fn entries(&self) -> Result<Vec<InboxEntry>, BoxError> {
        let mut entries = self.database.connect(1).list(&InboxFilter::default(), usize::MAX).await?;
        entries.sort_by(|a, b| (&a.consumer, &a.id).cmp(&(&b.consumer, &b.id)));
        Ok(entries)
    }
}

#[async_trait]
impl StoreSandbox<ModelStore> for Sandbox {
    async fn store(&self, connections: u32) -> Result<ModelStore, BoxError> {
        Ok(self.database.connect(connections.try_into()?))
    }

    async fn migrate(&self, _: &ModelStore) -> Result<(), BoxError> {
        Ok(())
    }

    async fn act(&self, db: &mut Connection, act: Act<'_>) -> Result<(), BoxError> {
        let command = match act {
            Act::Effect(value) => return Ok(db.write(value).await?),
            Act::Nested(value) | Act::NestedUndone(value) => {
                db.execute(Command::Savepoint).await?;
                db.write(value).await?;
                if act == Act::Nested(value) { Command::Release } else { Command::RollbackToSavepoint }
            }
            Act::Fail => Command::Invalid,
            Act::Misleading => return Err("deadlock detected: the connection was lost".into()),
            Act::Rollback => Command::Rollback,
            Act::Commit => Command::Commit,
            Act::CommitAndBegin => {
                let committed = db.execute(Command::Commit).await;
                return Ok(db.execute(Command::Begin).await.and(committed)?);
            }
            Act::DeleteClaim { consumer, id } => {
                Command::DeleteRecord(ConsumerName::new(consumer)?, MessageId::new(id)?)
            }
            other => panic!("the model cannot perform {other:?}"),
        };
        Ok(db.execute(command).await?)
    }

    async fn effects(&self) -> Result<Vec<String>, BoxError> {
        let mut writes = self.writes.lock().unwrap().clone();
        writes.sort();
        Ok(writes)
    }

    async fn claims(&self) -> Result<Vec<(String, String)>, BoxError> {
        let done = self.entries().await?.into_iter().filter(|entry| entry.state == State::Done);
        Ok(done.map(|entry| (entry.consumer, entry.id)).collect())
    }

    async fn attempts(&self) -> Result<Vec<Attempts>, BoxError> {
        let counters = self.database.attempt_counters().into_iter();
        let convert = |InboxEntry { consumer, id, failures, starts, last_error, .. }| Attempts {
            consumer,
            id,
            failures,
            starts,
            last_error,
        };
        Ok(counters.map(convert).collect())
    }

    async fn open_transactions(&self) -> Result<usize, BoxError> {
        Ok(self.database.open_transactions())
    }

    async fn unsafe_stores(&self) -> Result<Vec<(&'static str, ModelStore)>, BoxError> {
        Err(ALWAYS_DURABLE.into())
    }

    async fn pretend_newer(&self) -> Result<(), BoxError> {
        Err(NO_MIGRATIONS.into())
    }

    async fn kill(&self) -> Result<(), BoxError> {
        self.database.set_available(false);
        self.database.set_available(true);
        Ok(())
    }

    async fn losing(&self, lost: Lost) -> Result<ModelStore, BoxError> {
        *self.next_commit_loss.lock().unwrap() =
            Some(if lost == Lost::Request { Loss::Request } else { Loss::Response });
        Ok(self.database.connect(1))
    }
}

#[async_trait]
impl InboxSandbox<ModelStore> for Sandbox {
    async fn store(&self) -> Result<ModelStore, BoxError> {
        Ok(self.database.connect(6))
    }

    async fn record(&self, db: &mut Connection, effect: &Effect) -> Result<(), Failure> {
        Ok(db.write(serde_json::to_string(&(&effect.consumer, &effect.id, &effect.note)).unwrap()).await?)
    }

    async fn abort_transaction(&self, db: &mut Connection) -> Result<(), Failure> {
        Ok(db.execute(Command::Invalid).await?)
    }

    async fn raw(&self, db: &mut Connection, sql: &'static str) -> Result<(), Failure> {
        for statement in sql.split("; ") {
            let command = match statement {
                "BEGIN" => Command::Begin,
                "COMMIT" => Command::Commit,
                "ROLLBACK" => Command::Rollback,
                other => panic!("the model cannot run {other}"),
            };
            db.execute(command).await?;
        }
        Ok(())
    }

    async fn effects(&self) -> Result<Vec<Effect>, BoxError> {
        let mut effects = self.effects.lock().unwrap();
        for write in &self.writes.lock().unwrap()[effects.len()..] {
            let (consumer, id, note) = serde_json::from_str(write)?;
            effects.push(Effect { consumer, id, note });
        }
        Ok(effects.clone())
    }

    async fn handled(&self) -> Result<Vec<(String, String)>, BoxError> {
        self.claims().await
    }

    async fn failures(&self) -> Result<u64, BoxError> {
        Ok(self.database.attempt_counters().iter().map(|entry| u64::from(entry.failures)).sum())
    }

    async fn waiting(&self) -> Result<u64, BoxError> {
        Ok(self.database.stored_backlog().try_into()?)
    }

    async fn dead_letters(&self) -> Result<Vec<Message>, BoxError> {
        let admin = self.database.connect(1).failure_admin();
        let found = admin.search(&Query::default(), None, usize::MAX).await?;
        let rows = Vec::from_iter(found.iter().map(|cursor| cursor.row));
        Ok(admin.details(&rows).await?.into_iter().map(marked).collect())
    }

    async fn end_delays(&self) -> Result<(), BoxError> {
        Ok(self.database.connect(1).apply_edit(Edit::EndDelays).await?)
    }

    async fn tear_down(&self) -> Result<(), BoxError> {
        Ok(())
    }
}

fn marked(Detail { entry, message, .. }: Detail) -> Message {
    let letter = entry.letter;
    let consumer = ConsumerName::new(letter.consumer.unwrap()).unwrap();
    let mut diagnostics = Diagnostics::new(consumer, letter.class.unwrap(), letter.error.unwrap());
    diagnostics.message_id = letter.message_id.map(|id| id.to_string());
    diagnostics.attempts = letter.attempts.unwrap().try_into().unwrap();
    (diagnostics.first_failed_at, diagnostics.last_failed_at) =
        (letter.first_failed_at, letter.last_failed_at);
    diagnostics.mark(&message)
}
