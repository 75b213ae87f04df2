//! Sets up a run's queue and database, runs its steps and cleans up.

mod cleanup;
mod files;
mod progress;
mod steps;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit::{Broker, connect};
use aftercommit_diagnostics::command::CommandError;
use tokio::time::timeout;

use self::cleanup::Created;
use self::files::Files;
use self::progress::Progress;
use crate::broker::{self, BrokerAdmin};
use crate::context::{RunContext, queue_schema};
use crate::database::{self, RunDatabase};
use crate::error::{doing, timed_out};
use crate::{Experiment, Program, Watch, urls};

/// The timeout for creating the queue and tables.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Harness<'a> {
    pub(crate) ctx: RunContext,
    pub(crate) program: Program,
    pub(crate) watch: &'a dyn Watch,
    pub(crate) admin: Box<dyn BrokerAdmin>,
    pub(crate) db: Arc<dyn RunDatabase>,
    created: Created,
    progress: Progress,
    /// Set when setup was interrupted twice.
    skip_cleanup: AtomicBool,
}

pub(crate) struct HarnessConfig {
    pub(crate) lab: &'static str,
    pub(crate) destination: &'static str,
    /// Ignored by brokers without partitions.
    pub(crate) partitions: u32,
    pub(crate) broker: String,
    pub(crate) database: String,
}

impl HarnessConfig {
    /// Chooses the run's names. Creates only a temporary directory, if one is needed.
    fn into_context(self, files: &mut Files) -> Result<RunContext, CommandError> {
        let product = urls::broker_of(&self.broker)?;
        let database = match urls::database_of(&self.database)? {
            "sqlite" => format!("sqlite:{}", files.in_url("inventory.db")?),
            _ => self.database,
        };
        let url = broker::run_url(product, &self.broker, self.partitions);
        let run = uuid::Uuid::new_v4().simple().to_string()[..12].to_owned();
        let broker = match product {
            // A crashed consumer's messages are redelivered after one second.
            "sqlqueue" => format!("sqlqueue:{}?visibility=1", files.in_url("queue.db")?),
            "pgqueue" => format!("{url}&schema={}", queue_schema(&run)),
            // The consumers of a lease takeover overlap, and static members with one id would fence each other.
            "kafka" if self.lab != Experiment::LEASE_TAKEOVER => url + urls::STATIC_MEMBER,
            _ => url,
        };
        Ok(RunContext {
            lab: self.lab.to_owned(),
            product: product.to_owned(),
            broker,
            database,
            destination: self.destination.to_owned(),
            routes: urls::has_routes(product),
            run,
        })
    }
}

impl<'a> Harness<'a> {
    /// Runs `steps` until they finish or are interrupted, then always cleans up. Leftover resources are reported, and
    /// are an error if there is no other. A second interrupt aborts the cleanup.
    pub(crate) async fn run<T>(
        config: HarnessConfig,
        program: Program,
        watch: &'a dyn Watch,
        steps: impl AsyncFnOnce(&Self) -> Result<T, CommandError>,
        mut interrupted: impl AsyncFnMut(),
    ) -> Result<T, CommandError> {
        let mut files = Files::default();
        let ctx = config.into_context(&mut files)?;
        let (harness, broker) =
            match interruptible(&mut interrupted, Self::connect(ctx, program, watch)).await {
                Ok(connected) => connected,
                Err(error) => {
                    // A directory that remains is reported either way.
                    let _ = files.remove(watch);
                    return Err(error);
                }
            };
        let outcome = harness.execute(broker, steps, &mut interrupted).await;
        let outcome = harness.clean_up(outcome, &mut interrupted).await;
        let removed = files.remove(watch);
        outcome.and_then(|outcome| removed.map(|()| outcome))
    }

    /// Connects to the broker and database.
    async fn connect(
        ctx: RunContext,
        program: Program,
        watch: &'a dyn Watch,
    ) -> Result<(Self, Arc<dyn Broker>), CommandError> {
        let admin = broker::admin(&ctx).await?;
        let broker = connect(&ctx.broker).await.map_err(doing("connecting to the broker"))?;
        let db = database::open(&ctx).await?;
        let harness = Self {
            ctx,
            program,
            watch,
            admin,
            db,
            created: Created::default(),
            progress: Progress::default(),
            skip_cleanup: AtomicBool::new(false),
        };
        Ok((harness, broker))
    }

    /// Creates the queue and tables.
    async fn create(&self, broker: Arc<dyn Broker>) -> Result<(), CommandError> {
        let creating = async {
            let subscription = self.ctx.subscription().map_err(doing("configuring the subscription"))?;
            self.created.queue.store(true, Ordering::Relaxed);
            let declared = broker.declare(&subscription).await;
            declared.map_err(doing(format!("creating the queue {}", self.ctx.queue())))?;
            self.created.tables.store(true, Ordering::Relaxed);
            self.db.create().await
        };
        let late = format!("the queue and tables were not created within {SETUP_TIMEOUT:?}");
        timeout(SETUP_TIMEOUT, creating).await.unwrap_or_else(|_| Err(timed_out(late)))
    }

    /// Names the current step in progress messages.
    pub(crate) fn set_activity(&self, what: &'static str) {
        self.progress.set_activity(what);
    }

    async fn clean_up<T>(
        &self,
        mut outcome: Result<T, CommandError>,
        interrupted: &mut impl AsyncFnMut(),
    ) -> Result<T, CommandError> {
        let mut removed = Err(CommandError::Interrupted);
        if !self.skip_cleanup.load(Ordering::Relaxed) {
            self.progress.set_activity("cleaning up");
            let mut removing = pin!(self.progress.report_during(self.watch, self.tear_down()));
            removed = interruptible(interrupted, &mut removing).await;
            // A first interrupt asks for the cleanup that is already running, so let it finish.
            if is_interrupted(&removed) && !is_interrupted(&outcome) {
                outcome = Err(CommandError::Interrupted);
                removed = interruptible(interrupted, removing).await;
            }
        }
        self.report_leftovers(removed.as_ref().err());
        outcome.and_then(|outcome| removed.map(|()| outcome))
    }

    async fn execute<T>(
        &self,
        broker: Arc<dyn Broker>,
        steps: impl AsyncFnOnce(&Self) -> Result<T, CommandError>,
        interrupted: &mut impl AsyncFnMut(),
    ) -> Result<T, CommandError> {
        // Setup finishes despite a first interrupt: a resource that the server is still creating cannot be deleted.
        let mut creating = pin!(self.create(broker));
        match interruptible(interrupted, &mut creating).await {
            Err(CommandError::Interrupted) => {
                let created = interruptible(interrupted, creating).await;
                self.skip_cleanup.store(is_interrupted(&created), Ordering::Relaxed);
                return Err(CommandError::Interrupted);
            }
            created => created?,
        }
        interruptible(interrupted, self.progress.report_during(self.watch, steps(self))).await
    }
}

const fn is_interrupted<T>(done: &Result<T, CommandError>) -> bool {
    matches!(done, Err(CommandError::Interrupted))
}

/// Runs `task` until it finishes or is interrupted.
async fn interruptible<T>(
    interrupted: &mut impl AsyncFnMut(),
    task: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    tokio::select! {
        biased;
        () = interrupted() => Err(CommandError::Interrupted),
        done = task => done,
    }
}
