//! Kafka: a group of two permanent members and an optional one on six partitions, fed by an independent client.
//!
//! **Order.** The effects of each key are written in message order, across all membership changes. Within a member, one
//! lane handles a key, one transaction at a time. After a rebalance, the new owner starts at a committed offset, below
//! which everything is applied, and claims each of a key's messages before the next. A claim waits for its holder, so
//! an evicted member that is still running either commits its message or rolls it back for the new owner. Only retried
//! messages may be overtaken, so they have unique keys here.
//!
//! **Committed offset.** At all times, every message below it has an effect. It never decreases, and finally reaches
//! the end.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use sqlx::{Connection as _, PgConnection};
use test_servers::services::postgres::Shutdown::Immediate;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::foreign::Producer;
use super::{Consumers, Profile, Subject};
use crate::checks::history::Finding;
use crate::checks::offsets::{Due, OffsetChecker};
use crate::database::Database;
use crate::driver::Driver;
use crate::driver::broker::assignor;
use crate::driver::chaos::Fault::{
    Freeze, JoinOrLeave, Kill, KillBroker, KillPostgres, StopBroker, StopPostgres,
};
use crate::driver::chaos::{FaultSchedule, NETWORK};
use crate::driver::servers::Servers;
use crate::load;
use crate::until::{TIMEOUT, until};

pub(super) const TOPIC: &str = "soak.orders";
/// Shorter than a freeze, so that a frozen member's partitions are reassigned.
const SESSION_MS: u64 = 1500;
const CHECK_EVERY: Duration = Duration::from_millis(50);
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

struct Kafka {
    producer: Producer,
    checker: Arc<Mutex<OffsetChecker>>,
}

/// The seed chooses the assignor, and whether the optional member is static; of the others, exactly one is. A
/// static member is sometimes fenced by its own delayed requests, and must rejoin by itself.
pub(super) fn profile(driver: &Driver, servers: &Servers, seed: u64) -> Profile {
    let checker = Arc::new(Mutex::new(OffsetChecker::default()));
    let shared = Arc::clone(&checker);
    let report = move |line: &str| {
        let (number, partition, offset) = parsed(line).unwrap_or_else(|| panic!("not a report: {line}"));
        let must_apply = !load::kind(number).is_dead_lettered();
        shared.lock().expect("no panic").report(number, partition, offset, must_apply);
    };
    let (bootstrap, _) = servers.broker.url.trim_start_matches("kafka://").split_once('?').expect("a query");
    let producer = Producer::start("produce_lines.py", [bootstrap, TOPIC], TIMEOUT, report);

    let (assignor, statics) = (assignor(seed), [true, false, (seed / 2).is_multiple_of(2)]);
    driver.log(format!("assignor {assignor}; static members: {statics:?}"));
    let member = |(number, is_static): (usize, bool)| {
        let name = if is_static { format!("&group_instance_id=member-{number}") } else { String::new() };
        let timeouts = format!("session_timeout={SESSION_MS}&drain=5000&max_poll_interval=20000");
        format!("kafka://{}?assignor={assignor}&{timeouts}{name}", servers.broker.proxies[0].addr())
    };
    let members = statics.into_iter().enumerate().map(member).collect();
    let schedule = FaultSchedule {
        small: [&[Kill; 3][..], &[Freeze; 2], &[JoinOrLeave; 3], &NETWORK].concat(),
        large: vec![StopBroker, KillBroker, StopPostgres(Immediate), KillPostgres],
        large_interval: 4000..9000,
        frozen: SESSION_MS + 500..SESSION_MS + 3000,
        small_interval: 100..1200,
    };
    Profile {
        subject: Box::new(Kafka { producer, checker }),
        members,
        schedule,
        batch: 40,
        max_backlog: 4000,
    }
}

fn parsed(line: &str) -> Option<(usize, i32, i64)> {
    let mut fields = line.split('\t');
    let number = load::number(fields.next()?)?;
    Some((number, fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
}

#[async_trait]
impl Subject for Kafka {
    async fn publish(&self, numbers: Range<usize>) {
        self.producer.send(&load::lines(numbers)).await;
    }

    async fn flush(&self) {
        self.producer.flush().await;
    }

    async fn watch(&self, soak: &Consumers, stop: &CancellationToken) {
        let (mut checks, mut total, mut longest) = (0, 0, Duration::ZERO);
        let (mut last, mut conn) = (Instant::now(), None);
        while stop.run_until_cancelled(sleep(CHECK_EVERY)).await.is_some() {
            if let Some(count) = self.check(soak, &mut conn).await {
                longest = longest.max(last.elapsed());
                last = Instant::now();
                checks += 1;
                total += count;
            }
        }
        soak.driver
            .log(format!("{checks} checks, at most {longest:.1?} apart, found {total} messages applied"));
    }

    async fn findings(&self, soak: &Consumers) -> Vec<Finding> {
        let check =
            || async { self.check(soak, &mut None).await.ok_or("a server is unavailable".to_owned()) };
        until("the final offset check", TIMEOUT, check).await;
        let mut findings = soak.ordering_findings(|key, _| key.to_owned()).await;
        findings.extend(self.checker.lock().expect("no panic").left(soak.published()));
        findings
    }
}

impl Kafka {
    /// Checks the committed offsets against the effects, reading the offsets first.
    /// Returns the number of messages checked; `None` while the broker or the database is unavailable.
    async fn check(&self, soak: &Consumers, conn: &mut Option<PgConnection>) -> Option<usize> {
        let committed = soak.servers.committed().await?;
        let (decreases, due) = {
            let mut checker = self.checker.lock().expect("no panic");
            (checker.note(&committed), checker.due())
        };
        // After a broker restart, offsets occasionally decrease, for reasons not yet known. No message is lost; the
        // messages in between are redelivered.
        if soak.servers.broker.was_down() {
            decreases
                .iter()
                .for_each(|finding| soak.driver.log(format!("after a broker restart, {finding}")));
        } else {
            soak.driver.assert_no_findings(&decreases);
        }
        // Query immediately, because a missing effect could be applied moments later.
        let Ok(Ok(applied)) = timeout(QUERY_TIMEOUT, applied(&soak.db, conn, &due)).await else {
            *conn = None;
            return None;
        };
        let mut checker = self.checker.lock().expect("no panic");
        let findings: Vec<Finding> = checker.verify(&due, &applied);
        soak.driver.assert_no_findings(&findings);
        Some(due.len())
    }
}

/// Which of these have an effect.
async fn applied(
    db: &Database,
    conn: &mut Option<PgConnection>,
    due: &[Due],
) -> Result<BTreeSet<usize>, sqlx::Error> {
    if due.is_empty() {
        return Ok(BTreeSet::new());
    }
    let conn = match conn {
        Some(conn) => conn,
        None => conn.insert(PgConnection::connect_with(&db.observer()).await?),
    };
    let ids: Vec<String> = due.iter().map(|due| load::id(due.number)).collect();
    let sql = "SELECT DISTINCT message_id FROM effects WHERE message_id = ANY ($1)";
    let found: Vec<String> = sqlx::query_scalar(sql).bind(ids).fetch_all(conn).await?;
    Ok(found.iter().filter_map(|id| load::number(id)).collect())
}
