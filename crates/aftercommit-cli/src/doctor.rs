//! The `doctor` command: the startup checks, without a start.

#[cfg(feature = "_database")]
mod database;
pub(crate) mod report;

use std::time::Duration;

use aftercommit::core::{Broker, Finding};
use aftercommit::inbox::driver::deployment::Deployment;
use aftercommit::{Retention, Subscription};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::describe;
use tokio_util::sync::CancellationToken;

use self::report::{Area, Report};
use crate::args::{DoctorArgs, StoreArgs, format_duration};
use crate::config::{Config, broker_url, database_url};
use crate::consumer::known;
use crate::database::connect_to_broker;
use crate::interrupt::{stoppable, unless_stopped};

const BROKER_TIMEOUT: Duration = Duration::from_secs(60);

/// Brokers can take this long to notice a dead consumer and redeliver its messages.
const MIN_RETENTION: Duration = Duration::from_hours(1);

pub(crate) async fn run(args: &DoctorArgs) -> Result<u8, CommandError> {
    let load = |path| Config::load(path, args.broker.as_deref(), args.database.as_deref());
    let mut config = args.config.as_deref().map(load).transpose()?;
    let broker = broker_url(args.broker.as_deref(), config.as_ref())?;
    let database = database_url(args.database.as_deref(), config.as_ref())?;
    if broker.is_none() && database.is_none() {
        return Err(CommandError::Usage(
            "nothing to check; pass --broker URL, --database URL or --config FILE".to_owned(),
        ));
    }
    // Safe to abort at any point, because it only reads.
    stoppable("stopping", async |stop| {
        let store = args.store.with_config(config.as_ref());
        if let (Some(config), Some(url)) = (&mut config, &database) {
            unless_stopped(stop, "the database", config.resolve_by_record(url, &store)).await?;
        }
        let recorded = match (&config, &database) {
            (None, Some(url)) => {
                unless_stopped(stop, "the database", recorded(args, url, broker.as_deref())).await?
            }
            _ => Vec::new(),
        };
        let (subscriptions, retention) = match &config {
            Some(config) => (config.subscriptions.clone(), config.retention),
            None => (args.subscriptions(&recorded)?, args.retention),
        };
        let subject = Subject {
            is_named: config.is_some() || args.consumer.is_some(),
            broker,
            database,
            config,
            subscriptions,
            retention,
            recorded_retentions: recorded
                .iter()
                .map(|it| it.retention)
                .filter(|_| retention.is_none())
                .collect(),
            store,
            may_be_operator: false,
        };
        Ok(subject.check(Some(stop)).await?.print(args.json))
    })
    .await
}

/// Returns the recorded subscriptions that the options select on this kind of broker.
async fn recorded(
    args: &DoctorArgs,
    database: &str,
    broker: Option<&str>,
) -> Result<Vec<Deployment>, CommandError> {
    if broker.is_none() && args.consumer.is_none() {
        return Ok(Vec::new());
    }
    let mut records =
        known::deployments(database, &args.store, args.consumer.as_deref(), args.source.as_deref()).await;
    if let Some(Ok(kind)) = broker.map(aftercommit::driver::product_of) {
        records.retain(|record| record.broker == kind.name);
    }
    Ok(records)
}

/// What is checked.
pub(crate) struct Subject {
    broker: Option<String>,
    database: Option<String>,
    config: Option<Config>,
    subscriptions: Vec<Subscription>,
    /// Whether they are those of one consumer that the operator has named, rather than all recorded ones.
    is_named: bool,
    retention: Option<Duration>,
    /// That of each subscription, if they are from the record and no option overrides it.
    recorded_retentions: Vec<Option<Duration>>,
    store: StoreArgs,
    /// Whether the database's role may lack a consumer's privileges on purpose.
    may_be_operator: bool,
}

impl Subject {
    /// The console works without the broker, so a URL that lacks its secrets or its feature only leaves that unchecked.
    #[cfg(feature = "console")]
    pub(crate) fn of_console(
        database: String,
        config: Option<Config>,
        retention: Option<Duration>,
        store: &StoreArgs,
    ) -> Self {
        let broker = config.as_ref().and_then(|config| {
            let url = broker_url(None, Some(config));
            url.inspect_err(|error| {
                crate::output::warn(format!("the doctor page will not check the broker: {error}"))
            })
            .ok()?
        });
        let subscriptions = config.as_ref().map(|config| config.subscriptions.clone()).unwrap_or_default();
        Self {
            broker,
            database: Some(database),
            config,
            subscriptions,
            is_named: true,
            retention,
            recorded_retentions: Vec::new(),
            store: store.clone(),
            may_be_operator: true,
        }
    }

    #[cfg(feature = "console")]
    pub(crate) async fn findings(self: std::sync::Arc<Self>) -> Vec<Finding> {
        let failed = |error: CommandError| {
            vec![Finding::unseen("everything", error.to_string(), error.advice().unwrap_or_default())]
        };
        self.check(None).await.map_or_else(failed, Report::into_findings)
    }

    /// A consumer that has neither a file nor a record is assumed to have the default.
    fn derives_retention(&self) -> bool {
        let prunes = match &self.config {
            Some(config) => config.stated_pruning() != Some(false),
            None => self.recorded_retentions.is_empty(),
        };
        prunes && self.retention.is_none()
    }

    /// With `stop`, it tells the terminal what it waits for.
    async fn check(&self, stop: Option<&CancellationToken>) -> Result<Report, CommandError> {
        let (mut report, mut subscriptions) = (Report::default(), self.subscriptions.clone());
        // First, because the broker's check compares the retention with its own.
        for (index, subscription) in subscriptions.iter_mut().enumerate() {
            let finding = match self.recorded_retentions.get(index) {
                // The record already says whether the broker's check applies.
                Some(age) => check_retention(*age, &mut subscription.clone()),
                None => check_retention(self.retention, subscription),
            };
            report.add(Area::Retention, finding.filter(|_| !self.derives_retention()));
        }
        match &self.broker {
            Some(url) => report.add_result(
                Area::Broker,
                wait(stop, "the broker", check_broker(url, subscriptions, self.derives_retention())).await,
            )?,
            None => report.add(Area::Broker, [not_given("broker")]),
        }
        match &self.database {
            #[cfg(feature = "_database")]
            Some(url) => report
                .add_result(Area::Database, wait(stop, "the database", database::check(url, self)).await)?,
            _ => report.add(Area::Database, [not_given("database")]),
        }
        Ok(report)
    }
}

async fn wait<T>(
    stop: Option<&CancellationToken>,
    target: &str,
    check: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    match stop {
        Some(stop) => unless_stopped(stop, target, check).await,
        None => check.await,
    }
}

fn not_given(what: &str) -> Finding {
    Finding::unchecked(
        format!("the {what}"),
        "no URL was given, so its settings are unknown",
        format!("pass --{what} URL to `aftercommit doctor`"),
    )
}

fn check_retention(age: Option<Duration>, subscription: &mut Subscription) -> Option<Finding> {
    let Some(age) = age else {
        let what =
            "none is set: inbox records are kept for ever, which is safe, and their table keeps growing";
        return Some(Finding::warn(
            "the inbox retention",
            what,
            "enable pruning and limit how long the source keeps messages, or set `retention`, such as 7d",
        ));
    };
    let place = format!("the inbox retention of {}", format_duration(age));
    if let Err(error) = Retention::new(age).apply_to(subscription) {
        return Some(Finding::refuse(place, error.to_string(), "choose another retention, such as 7d"));
    }
    let what = "a message that the broker redelivers later than that is handled twice";
    (age < MIN_RETENTION)
        .then(|| Finding::risk(place, what, "raise it to more than the longest outage, such as 7d"))
}

/// Gives the subscriptions the retention that their consumer would derive.
async fn derive_retention(
    broker: &dyn Broker,
    subscriptions: &mut [Subscription],
) -> Result<Option<Finding>, CommandError> {
    const PLACE: &str = "the inbox retention";
    let derived = Retention::for_sources(broker, &Vec::from_iter(&*subscriptions)).await;
    Ok(match derived {
        Ok(Some(retention)) => {
            subscriptions.iter_mut().try_for_each(|it| retention.apply_to(it))?;
            None
        }
        Ok(None) => Some(Finding::warn(
            PLACE,
            "no limit on redeliveries is known, so inbox records are kept for ever, which is safe, and their table keeps growing",
            "limit how long the source keeps messages",
        )),
        Err(error) => {
            Some(Finding::unchecked(PLACE, describe(&error), "check that the source's settings can be read"))
        }
    })
}

async fn check_broker(
    url: &str,
    mut subscriptions: Vec<Subscription>,
    derives_retention: bool,
) -> Result<Vec<Finding>, CommandError> {
    let broker = connect_to_broker(url).await?;
    if subscriptions.is_empty() {
        let what = "the broker accepts connections, but no consumer was named, so a limit that drops messages would not be noticed";
        return Ok(vec![Finding::unchecked(
            "queues and topics",
            what,
            "pass the --database of a consumer that has run, --consumer and --source, or --config",
        )]);
    }
    let timed_out = |_| {
        CommandError::failed(format!("no response within {BROKER_TIMEOUT:?}"), "check the broker's health")
    };
    let mut findings = Vec::new();
    if derives_retention {
        let derived = tokio::time::timeout(BROKER_TIMEOUT, derive_retention(&*broker, &mut subscriptions));
        findings.extend(derived.await.map_err(timed_out)??);
    }
    for subscription in &subscriptions {
        let checked =
            tokio::time::timeout(BROKER_TIMEOUT, broker.diagnose(subscription)).await.map_err(timed_out)?;
        findings.extend(checked.map_err(CommandError::context("failed to check the broker"))?);
    }
    Ok(findings)
}
