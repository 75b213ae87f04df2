//! The rate of a consumer that replaces a killed one, measured from the database.
//!
//! A child process with default settings and a backlog of 60,000 warms up for 1 s, is measured for 3 s and gets SIGKILL.
//! Its replacement is measured for 10 s from its first commit, which excludes the wait for the group. No id may occur
//! twice. Kafka has 100 partitions and a session timeout of 6 s.

use std::time::{Duration, Instant};

use sqlx::{Connection as _, PgConnection};
use tokio::time::sleep;

use crate::app;
use crate::child::{ChildConsumer, KAFKA_QUERY, Work};
use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::options::Options;
use crate::report::Row;
use crate::target::{Product, Target};

const TITLE: &str = "the 10 s after a kill -9 ÷ before";
/// Excluded before the kill only: a slow start would lower the baseline.
const WARM_UP: Duration = Duration::from_secs(1);
const BEFORE: Duration = Duration::from_secs(3);
const AFTER: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn after_kill(target: &Target, options: &Options) -> Result<Row> {
    let target = target.with_query(Product::Kafka, KAFKA_QUERY);
    let mut backlog = options.messages * 10;
    let mut rates = Vec::with_capacity(options.rounds);
    while rates.len() < options.rounds {
        let round = format!("{TITLE}: round {} of {}", rates.len() + 1, options.rounds);
        if let Some([after, before]) = run(&target, backlog).await? {
            eprintln!("{round}: {after:.0}/s ÷ {before:.0}/s = {:.2}", after / before);
            rates.push([after, before]);
        } else {
            eprintln!("{round}: a backlog of {backlog} is too small; repeating with twice as many");
            backlog *= 2;
        }
    }
    let note = format!("backlog of {backlog} messages; none applied twice");
    Ok(Row { note, ..Row::of_rates(TITLE, &rates, Some(0.8), Some(1.0)) })
}

/// The rates after and before the kill; `None` if the backlog did not outlast both windows.
async fn run(target: &Target, backlog: u32) -> Result<Option<[f64; 2]>> {
    let mut fixture = Fixture::open(target).await?;
    app::declare(&fixture).await?;
    fixture.fill(backlog).await?;
    fixture.settle_database().await?;
    let mut db = PgConnection::connect_with(&fixture.postgres()).await?;
    let rates = kill_and_restart(&fixture, &mut db, backlog).await?;
    verify(&mut db).await?;
    fixture.close().await?;
    Ok(rates)
}

async fn kill_and_restart(
    fixture: &Fixture,
    db: &mut PgConnection,
    backlog: u32,
) -> Result<Option<[f64; 2]>> {
    let mut first = start(fixture, db).await?;
    sleep(WARM_UP).await;
    let Some(before) = rate(db, BEFORE, backlog).await? else {
        return first.shut_down().map(|()| None);
    };
    first.check_running()?;
    // Sends SIGKILL.
    drop(first);
    wait_for_disconnect(db, &fixture.name).await?;
    let second = start(fixture, db).await?;
    let after = rate(db, AFTER, backlog).await?;
    second.shut_down()?;
    Ok(after.map(|after| [after, before]))
}

/// Starts a consumer and waits for its first commit.
async fn start(fixture: &Fixture, db: &mut PgConnection) -> Result<ChildConsumer> {
    let (initial, since) = (applied(db).await?, Instant::now());
    let mut child = ChildConsumer::spawn(fixture, Work::Insert)?;
    while applied(db).await? == initial {
        child.check_running()?;
        if since.elapsed() > TIMEOUT {
            return Err(Error::new(format!("the consumer process committed nothing in {TIMEOUT:?}")));
        }
        sleep(POLL).await;
    }
    Ok(child)
}

/// A commit in flight at the kill must not count as the next consumer's first.
async fn wait_for_disconnect(db: &mut PgConnection, application: &str) -> Result<()> {
    let sql = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = $1)";
    let since = Instant::now();
    while sqlx::query_scalar(sql).bind(application).fetch_one(&mut *db).await? {
        if since.elapsed() > TIMEOUT {
            return Err(Error::new("the killed consumer still has database sessions"));
        }
        sleep(POLL).await;
    }
    Ok(())
}

/// `None` if less than 5% of the backlog remains, because lanes may be idle near its end.
async fn rate(db: &mut PgConnection, window: Duration, backlog: u32) -> Result<Option<f64>> {
    // The clock is read first because a count reflects the moment its query begins.
    let (since, first) = (Instant::now(), applied(db).await?);
    sleep(window).await;
    let (elapsed, last) = (since.elapsed(), applied(db).await?);
    Ok((last < backlog - backlog / 20).then(|| f64::from(last - first) / elapsed.as_secs_f64()))
}

async fn applied(db: &mut PgConnection) -> Result<u32> {
    let rows: i64 = sqlx::query_scalar("SELECT count(*) FROM effects").fetch_one(db).await?;
    Ok(u32::try_from(rows)?)
}

async fn verify(db: &mut PgConnection) -> Result<()> {
    let sql =
        "SELECT count(*), count(DISTINCT message_id), (SELECT count(*) FROM inbox_messages) FROM effects";
    let (rows, ids, records): (i64, i64, i64) = sqlx::query_as(sql).fetch_one(db).await?;
    if rows != ids || rows != records {
        return Err(Error::new(format!("{records} inbox records, but {rows} rows of {ids} ids")));
    }
    Ok(())
}
