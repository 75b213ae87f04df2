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
use tokio::time::timeout;

use self::cleanup::Created;
use self::files::Files;
use self::progress::Progress;
use crate::broker::{self, BrokerAdmin};
use crate::context::{RunContext, queue_schema};
use crate::database::{self, RunDatabase};
use crate::error::timed_out;
use crate::{Experiment, LabError, Program, Watch, urls};

/// The timeout for creating the queue and tables.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Harness<'a> {
    pub(crate) ctx: RunContext,
    pub(crate) program: Program,
    pub(crate) watch: &'a dyn Watch,
    files: Files,
    admin: Option<Box<dyn BrokerAdmin>>,
    db: Option<Arc<dyn RunDatabase>>,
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

impl<'a> Harness<'a> {
    /// Chooses the run's names. Creates only a temporary directory, if one is needed.
    pub(crate) fn new(
        config: HarnessConfig,
        program: Program,
        watch: &'a dyn Watch,
    ) -> Result<Self, LabError> {
        let product = urls::broker_of(&config.broker)?;
        let mut files = Files::default();
        let database = match urls::database_of(&config.database)? {
            "sqlite" => format!("sqlite:{}", files.in_url("inventory.db")?),
            _ => config.database,
        };
        let url = broker::run_url(product, &config.broker, config.partitions);
        let run = uuid::Uuid::new_v4().simple().to_string()[..12].to_owned();
        let broker = match product {
            // A crashed consumer's messages are redelivered after one second.
            "sqlqueue" => format!("sqlqueue:{}?visibility=1", files.in_url("queue.db")?),
            "pgqueue" => format!("{url}&schema={}", queue_schema(&run)),
            // The consumers of a lease takeover overlap, and static members with one id would fence each other.
            "kafka" if config.lab != Experiment::LEASE_TAKEOVER => url + urls::STATIC_MEMBER,
            _ => url,
        };
        let ctx = RunContext {
            lab: config.lab.to_owned(),
            product: product.to_owned(),
            broker,
            database,
            destination: config.destination.to_owned(),
            routes: urls::has_routes(product),
            run,
        };
        Ok(Self {
            ctx,
            program,
            watch,
            files,
            admin: None,
            db: None,
            created: Created::default(),
            progress: Progress::default(),
            skip_cleanup: AtomicBool::new(false),
        })
    }

    /// Connects to the broker and database.
    async fn connect(&mut self) -> Result<Arc<dyn Broker>, LabError> {
        self.admin = Some(broker::admin(&self.ctx).await?);
        let broker = connect(&self.ctx.broker).await;
        let broker = broker.map_err(LabError::doing("connecting to the broker"))?;
        self.db = Some(database::open(&self.ctx).await?);
        Ok(broker)
    }

    /// Creates the queue and tables.
    async fn create(&self, broker: Arc<dyn Broker>) -> Result<(), LabError> {
        let creating = async {
            let subscription =
                self.ctx.subscription().map_err(LabError::doing("configuring the subscription"))?;
            self.created.queue.store(true, Ordering::Relaxed);
            let declared = broker.declare(&subscription).await;
            declared.map_err(LabError::doing(format!("creating the queue {}", self.ctx.queue())))?;
            self.created.tables.store(true, Ordering::Relaxed);
            self.db()?.create().await
        };
        let late = format!("the queue and tables were not created within {SETUP_TIMEOUT:?}");
        timeout(SETUP_TIMEOUT, creating).await.unwrap_or_else(|_| Err(LabError::doing(late)(timed_out())))
    }

    /// Names the current step in progress messages.
    pub(crate) fn set_activity(&self, what: &'static str) {
        self.progress.set_activity(what);
    }

    pub(crate) fn admin(&self) -> Result<&dyn BrokerAdmin, LabError> {
        self.admin.as_deref().ok_or_else(|| LabError::failed("the run was not set up"))
    }

    pub(crate) fn db(&self) -> Result<&dyn RunDatabase, LabError> {
        self.db.as_deref().ok_or_else(|| LabError::failed("the run was not set up"))
    }

    /// Runs `steps` until they finish or are interrupted, then always cleans up. Leftover resources are reported, and
    /// are an error if there is no other. A second interrupt aborts the cleanup.
    pub(crate) async fn run<T>(
        mut self,
        steps: impl AsyncFnOnce(&Self) -> Result<T, LabError>,
        mut interrupted: impl AsyncFnMut(),
    ) -> Result<T, LabError> {
        let mut outcome = self.execute(steps, &mut interrupted).await;
        let mut removed = Err(LabError::Interrupted);
        if !self.skip_cleanup.load(Ordering::Relaxed) {
            self.progress.set_activity("cleaning up");
            let mut removing = pin!(self.progress.report_during(self.watch, self.tear_down()));
            removed = interruptible(&mut interrupted, &mut removing).await;
            // A first interrupt asks for the cleanup that is already running, so let it finish.
            if is_interrupted(&removed) && !is_interrupted(&outcome) {
                outcome = Err(LabError::Interrupted);
                removed = interruptible(&mut interrupted, removing).await;
            }
        }
        self.report_leftovers(removed.as_ref().err());
        let files = self.remove_files();
        outcome.and_then(|outcome| removed.and(files).map(|()| outcome))
    }

    async fn execute<T>(
        &mut self,
        steps: impl AsyncFnOnce(&Self) -> Result<T, LabError>,
        interrupted: &mut impl AsyncFnMut(),
    ) -> Result<T, LabError> {
        let broker = interruptible(interrupted, self.connect()).await?;
        // Setup finishes despite a first interrupt: a resource that the server is still creating cannot be deleted.
        let mut creating = pin!(self.create(broker));
        match interruptible(interrupted, &mut creating).await {
            Err(LabError::Interrupted) => {
                let created = interruptible(interrupted, creating).await;
                self.skip_cleanup.store(is_interrupted(&created), Ordering::Relaxed);
                return Err(LabError::Interrupted);
            }
            created => created?,
        }
        interruptible(interrupted, self.progress.report_during(self.watch, steps(self))).await
    }
}

const fn is_interrupted<T>(done: &Result<T, LabError>) -> bool {
    matches!(done, Err(LabError::Interrupted))
}

/// Runs `task` until it finishes or is interrupted.
async fn interruptible<T>(
    interrupted: &mut impl AsyncFnMut(),
    task: impl Future<Output = Result<T, LabError>>,
) -> Result<T, LabError> {
    tokio::select! {
        biased;
        () = interrupted() => Err(LabError::Interrupted),
        done = task => done,
    }
}
