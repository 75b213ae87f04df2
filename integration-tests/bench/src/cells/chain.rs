//! Latency through three handlers in a chain, on a service that is otherwise idle.
//!
//! Each handler has its own queue and inserts one row. In a `Service` with unordered subscriptions and a pool of 10, the first two also
//! append the next event, which its relay publishes. The baseline's handlers have 4 connections each, and publish directly
//! after their commit.
//!
//! Messages are sent one at a time: 30 to warm up, and then 5 that each follow a random pause. These are timed from before the
//! publish until the third handler's insert returns. The last commit is excluded, because a handler cannot observe it.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit::Service;
use aftercommit_core::{Destination, Failure, Message};
use aftercommit_inbox::{Handled, Handler};
use aftercommit_outbox::Event;
use aftercommit_sql::{PgInbox, PgOutbox};
use async_trait::async_trait;
use futures_util::future::{try_join, try_join_all};
use sqlx::PgConnection;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{sleep, timeout};

use super::throughput::shape;
use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::meter::Meter;
use crate::options::Options;
use crate::plain::{self, Link, Loop, Shape, Work};
use crate::report::{Figure, Row, Unit};
use crate::rounds::{STALLED, compare};
use crate::target::Target;
use crate::{app, payload};

const TITLE: &str = "three handlers in a chain, median latency ÷ publishing directly after the commit";
const HOPS: u32 = 3;
/// These are not timed, because they wait for groups to form and for each connection to prepare its statements.
const WARM_UP: u32 = 30;
const SAMPLES: u32 = 5;
const MESSAGES: u32 = WARM_UP + SAMPLES;
/// The time in which the relay's poll slows to its idle interval.
const MIN_PAUSE: Duration = Duration::from_millis(2500);
/// That interval, so that messages arrive at every phase of the poll.
const PAUSE_SPREAD_MICROS: u64 = 250_000;

/// A handler of the service.
enum Hop {
    /// It appends the event with the next number.
    Before(PgOutbox, Destination),
    /// It reports the time at which its business write returned.
    Last(UnboundedSender<Instant>),
}

#[async_trait]
impl Handler<PgInbox> for Hop {
    async fn handle(&self, db: &mut PgConnection, message: &Message) -> Result<Handled, Failure> {
        let number = payload::number(app::text(message)).ok_or_else(|| Failure::poison("unknown id"))?;
        let handled = app::apply(db, message).await?;
        match self {
            Self::Before(outbox, destination) => {
                let next = payload::message(number + 1);
                outbox.append(db, &[Event::new(destination.clone(), next)?]).await?;
            }
            Self::Last(arrivals) => arrivals.send(Instant::now())?,
        }
        Ok(handled)
    }
}

pub(super) async fn three_handlers(target: &Target, options: &Options) -> Result<Row> {
    let shape = shape(options, 4, 1)?;
    let side =
        async |is_service| if is_service { service(target).await } else { direct(target, shape).await };
    let medians = compare(options.rounds, TITLE, Unit::Milliseconds, [true, false], side).await?;
    let note = format!("{SAMPLES} samples per run");
    Ok(Row { note, ..Row::new(TITLE, Unit::Milliseconds, &medians, Some(3.0), Some(1.5)) })
}

/// The service keeps all its tables in the first fixture's schema.
async fn service(target: &Target) -> Result<f64> {
    let mut fixtures = open_fixtures(target).await?;
    try_join_all(fixtures.iter().map(app::declare)).await?;
    let [first, second, third] = &mut fixtures;
    let store = app::store(target, &first.name, app::DEFAULT_POOL_LANES).await?;
    let before = |next: &Fixture| Hop::Before(store.outbox(), app::destination(next));
    let (arrived, mut arrivals) = unbounded_channel();
    let service = Service::with_broker(store.clone(), app::broker_for_all_queues(target).await?)
        .consumer(app::subscription(&first.name)?.failures_in_database(), before(second))
        .consumer(app::subscription(&second.name)?.failures_in_database(), before(third))
        .consumer(app::subscription(&third.name)?.failures_in_database(), Hop::Last(arrived))
        .relay()
        // The default would install signal handlers, after which Ctrl-C no longer ends the benchmark.
        .shutdown_on(std::future::pending());
    let handle = service.handle();
    let running = tokio::spawn(service.run());
    let median = if handle.started().await {
        median_latency(first, &mut arrivals).await
    } else {
        Err(Error::new("the service stopped before it had started"))
    };
    handle.shut_down();
    // The service's own error is the cause of any other.
    running.await??;
    let median = median?;
    first.verify_effects(HOPS * MESSAGES).await?;
    for fixture in fixtures {
        fixture.close().await?;
    }
    Ok(median)
}

async fn direct(target: &Target, shape: Shape) -> Result<f64> {
    let fixtures = open_fixtures(target).await?.map(Arc::new);
    try_join_all(fixtures.iter().map(|fixture| fixture.declare())).await?;
    let [first, second, third] = &fixtures;
    let (arrived, mut arrivals) = unbounded_channel();
    let links = [Link::Before(Arc::clone(second)), Link::Before(Arc::clone(third)), Link::Last(arrived)];
    let mut loops = Vec::new();
    for (fixture, link) in fixtures.iter().zip(links) {
        let meter = Meter::new(MESSAGES);
        loops.push(plain::start(target, &fixture.name, shape, &Work::Chain(link), &meter).await?);
    }
    let ended = try_join_all(loops.iter_mut().map(Loop::ended));
    let both = timeout(STALLED, try_join(median_latency(first, &mut arrivals), ended));
    let (median, _) = both.await.map_err(|_| Error::new("the baseline's chain stalled"))??;
    try_join_all(loops.into_iter().map(Loop::close)).await?;
    for fixture in fixtures {
        let mut fixture = Arc::into_inner(fixture).ok_or_else(|| Error::new("a worker is still running"))?;
        fixture.verify_effects(MESSAGES).await?;
        fixture.close().await?;
    }
    Ok(median)
}

async fn open_fixtures(target: &Target) -> Result<[Fixture; HOPS as usize]> {
    Ok([Fixture::open(target).await?, Fixture::open(target).await?, Fixture::open(target).await?])
}

/// Sends the messages through the chain, and returns the median of the timed ones in milliseconds.
async fn median_latency(first: &Fixture, arrivals: &mut UnboundedReceiver<Instant>) -> Result<f64> {
    let mut millis = Vec::new();
    for index in 0..MESSAGES {
        let is_timed = index >= WARM_UP;
        if is_timed {
            let random = RandomState::new().hash_one(index);
            sleep(MIN_PAUSE + Duration::from_micros(random % PAUSE_SPREAD_MICROS)).await;
        }
        let sent = Instant::now();
        // Each hop adds one to the number, so all ids differ.
        first.publish(index * HOPS).await?;
        let arrived = timeout(STALLED, arrivals.recv()).await.ok().flatten();
        let arrived = arrived.ok_or_else(|| Error::new("a message did not reach the last handler"))?;
        if is_timed {
            millis.push(arrived.duration_since(sent).as_secs_f64() * 1e3);
        }
    }
    Ok(Figure::of(millis).median)
}
