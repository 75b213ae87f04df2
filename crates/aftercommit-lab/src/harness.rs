//! The places of one run: made before it, looked at during it, removed after it.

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

use self::cleanup::Made;
use self::files::Files;
use self::progress::Pulse;
use crate::broker::{self, Outside};
use crate::context::Site;
use crate::database::{self, Ledger};
use crate::error::timed_out;
use crate::{Experiment, LabError, Program, Watch, urls};

/// How long making queue and tables may take.
const MAKING: Duration = Duration::from_secs(30);

/// One run.
pub(crate) struct Stage<'a> {
    pub(crate) site: Site,
    pub(crate) program: Program,
    pub(crate) watch: &'a dyn Watch,
    files: Files,
    outside: Option<Box<dyn Outside>>,
    ledger: Option<Arc<dyn Ledger>>,
    made: Made,
    pulse: Pulse,
    /// Somebody interrupted the making twice.
    in_a_hurry: AtomicBool,
}

/// What a run is made of.
pub(crate) struct Places {
    pub(crate) lab: &'static str,
    pub(crate) destination: &'static str,
    /// Into how many parts a queue is divided, where the product has such.
    pub(crate) partitions: u32,
    pub(crate) broker: String,
    pub(crate) database: String,
}

impl<'a> Stage<'a> {
    /// Chooses names. Nothing is made yet but a folder for files, if there are any.
    pub(crate) fn new(places: Places, program: Program, watch: &'a dyn Watch) -> Result<Self, LabError> {
        let product = urls::broker_of(&places.broker)?;
        let mut files = Files::default();
        let database = match urls::database_of(&places.database)? {
            "sqlite" => format!("sqlite:{}", files.in_url("inventory.db")?),
            _ => places.database,
        };
        let broker = match product {
            // What a dead consumer held comes again after so many seconds.
            "sqlqueue" => format!("sqlqueue:{}?visibility=1", files.in_url("queue.db")?),
            // Its consumers overlap, and static members with one id would fence each other.
            "kafka" if places.lab == Experiment::LEASE_TAKEOVER => {
                urls::kafka_of_a_run(&places.broker, places.partitions)
            }
            "kafka" => urls::kafka_of_a_run(&places.broker, places.partitions) + urls::STATIC_MEMBER,
            "pulsar" => urls::pulsar_of_a_run(&places.broker, places.partitions),
            _ => places.broker,
        };
        let site = Site {
            lab: places.lab.to_owned(),
            product: product.to_owned(),
            broker,
            database,
            destination: places.destination.to_owned(),
            routes: urls::has_routes(product),
            run: uuid::Uuid::new_v4().simple().to_string()[..12].to_owned(),
        };
        Ok(Self {
            site,
            program,
            watch,
            files,
            outside: None,
            ledger: None,
            made: Made::default(),
            pulse: Pulse::default(),
            in_a_hurry: AtomicBool::new(false),
        })
    }

    /// Opens everything. Nothing is made yet.
    async fn connect(&mut self) -> Result<Arc<dyn Broker>, LabError> {
        self.outside = Some(broker::outside(&self.site).await?);
        let broker = connect(&self.site.broker).await;
        let broker = broker.map_err(LabError::doing("the broker cannot be used"))?;
        self.ledger = Some(database::open(&self.site).await?);
        Ok(broker)
    }

    /// Makes queue and tables.
    async fn make(&self, broker: Arc<dyn Broker>) -> Result<(), LabError> {
        let making = async {
            let subscription = self.site.subscription().map_err(LabError::doing("naming the queue"))?;
            self.made.queue.store(true, Ordering::Relaxed);
            let declared = broker.declare(&subscription).await;
            declared.map_err(LabError::doing(format!("making the queue {}", self.site.queue())))?;
            self.made.tables.store(true, Ordering::Relaxed);
            self.ledger()?.create().await
        };
        let late = format!("queue and tables were not made within {MAKING:?}");
        timeout(MAKING, making).await.unwrap_or_else(|_| Err(LabError::doing(late)(timed_out())))
    }

    pub(crate) fn outside(&self) -> Result<&dyn Outside, LabError> {
        self.outside.as_deref().ok_or_else(|| LabError::failed("the run was not set up"))
    }

    pub(crate) fn ledger(&self) -> Result<&dyn Ledger, LabError> {
        self.ledger.as_deref().ok_or_else(|| LabError::failed("the run was not set up"))
    }

    /// Runs what is to be done here, unless somebody interrupts it, and removes everything afterwards, whatever came of
    /// it. What could not be removed is told, and is an error if there is no other. A second interruption ends the
    /// removing.
    pub(crate) async fn run<T>(
        mut self,
        act: impl AsyncFnOnce(&Self) -> Result<T, LabError>,
        mut interrupted: impl AsyncFnMut(),
    ) -> Result<T, LabError> {
        let mut acted = self.play(act, &mut interrupted).await;
        let mut removed = Err(LabError::Interrupted);
        if !self.in_a_hurry.load(Ordering::Relaxed) {
            self.pulse.doing("removing what the run made");
            let mut removing = pin!(self.pulse.beside(self.watch, self.tear_down()));
            removed = unless(&mut interrupted, &mut removing).await;
            // One that comes only now is the first: what it asks for is being done.
            if is_interrupted(&removed) && !is_interrupted(&acted) {
                acted = Err(LabError::Interrupted);
                removed = unless(&mut interrupted, removing).await;
            }
        }
        self.tell_what_is_left(removed.as_ref().err());
        let files = self.remove_files();
        acted.and_then(|acted| removed.and(files).map(|()| acted))
    }

    async fn play<T>(
        &mut self,
        act: impl AsyncFnOnce(&Self) -> Result<T, LabError>,
        interrupted: &mut impl AsyncFnMut(),
    ) -> Result<T, LabError> {
        let broker = unless(interrupted, self.connect()).await?;
        // Not left half made at the first interruption: what a server has been asked to make and has not made yet cannot
        // be removed.
        let mut making = pin!(self.make(broker));
        match unless(interrupted, &mut making).await {
            Err(LabError::Interrupted) => {
                let made = unless(interrupted, making).await;
                self.in_a_hurry.store(is_interrupted(&made), Ordering::Relaxed);
                return Err(LabError::Interrupted);
            }
            made => made?,
        }
        unless(interrupted, self.pulse.beside(self.watch, act(self))).await
    }
}

const fn is_interrupted<T>(done: &Result<T, LabError>) -> bool {
    matches!(done, Err(LabError::Interrupted))
}

/// Does it to its end, or to the next interruption.
async fn unless<T>(
    interrupted: &mut impl AsyncFnMut(),
    doing: impl Future<Output = Result<T, LabError>>,
) -> Result<T, LabError> {
    tokio::select! {
        biased;
        () = interrupted() => Err(LabError::Interrupted),
        done = doing => done,
    }
}
