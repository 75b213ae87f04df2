//! Runs the queries whose time grows with a table in the background, and shares their results.
//!
//! A query is repeated only after [`IDLE_FACTOR`] times its duration without the network's latency, however many pages ask for it. So the
//! figures of a small table are always current, and those of a large one cost the database a fixed share of its time.

use std::any::Any;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxFuture, StoreError};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};

use crate::error::PageError;

const IDLE_FACTOR: u32 = 50;

/// By how much a result's lifetime may exceed the previous one's, so that a brief load or lock has only a brief effect.
const MAX_GROWTH: u32 = 4;

/// The number of requests whose latency is deducted from a query's duration. A count takes at most three.
const REQUESTS_PER_QUERY: u32 = 4;

/// How long a page waits for a query.
const WAIT: Duration = Duration::from_millis(50);

/// How long an error, or a result that a page did not wait for, stays current: enough for the page's next reload.
const MIN_LIFETIME: Duration = Duration::from_secs(2);

/// The age from which a page mentions it.
const NOTABLE_AGE: Duration = Duration::from_secs(10);

const MAX_RESULTS: usize = 64;

/// What a consumer leaves free in a pool that it shares.
const MAX_RUNNING: usize = 2;

/// Sends the database one request that reads no table.
type Ping = Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

pub(crate) struct Reads {
    ping: Ping,
    slots: Mutex<HashMap<String, watch::Sender<Slot>>>,
    permits: Arc<Semaphore>,
}

#[derive(Default)]
struct Slot {
    sample: Option<Sample>,
    is_running: bool,
}

#[derive(Clone)]
struct Sample {
    result: Result<Arc<dyn Any + Send + Sync>, PageError>,
    began: Instant,
    expires: Instant,
    lifetime: Duration,
    is_slow: bool,
}

/// The latest result of a query.
pub(crate) struct Reading<T> {
    /// `None` until the query first returns.
    pub(crate) value: Option<Arc<T>>,
    /// The value's age, if it is notable.
    pub(crate) age: Option<Duration>,
    /// Whether the query is running, and will replace the value.
    pub(crate) is_running: bool,
}

impl<T> Reading<T> {
    /// Whether the page should reload soon.
    pub(crate) const fn is_pending(&self) -> bool {
        self.is_running && (self.value.is_none() || self.age.is_some())
    }

    /// The value, unless it is being replaced.
    pub(crate) fn current(self) -> Option<Arc<T>> {
        self.value.filter(|_| !self.is_running)
    }
}

impl Reads {
    pub(crate) fn new(ping: Ping) -> Self {
        Self { ping, slots: Mutex::default(), permits: Arc::new(Semaphore::new(MAX_RUNNING)) }
    }

    /// Returns the result under `key`, and runs `query` if that has expired.
    pub(crate) async fn get<T: Send + Sync + 'static>(
        &self,
        key: String,
        query: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> Result<Reading<T>, PageError> {
        let slot = self.slot(key);
        let is_due = |slot: &Slot| {
            !slot.is_running && slot.sample.as_ref().is_none_or(|it| it.expires <= Instant::now())
        };
        if slot.send_if_modified(|slot| is_due(slot) && !std::mem::replace(&mut slot.is_running, true)) {
            tokio::spawn(run(slot.clone(), Arc::clone(&self.permits), Arc::clone(&self.ping), query));
        }
        let is_worth_waiting =
            |slot: &Slot| slot.is_running && !slot.sample.as_ref().is_some_and(|it| it.is_slow);
        let _ = timeout(WAIT, slot.subscribe().wait_for(|slot| !is_worth_waiting(slot))).await;
        let Slot { sample, is_running } = &*slot.borrow();
        let age = sample.as_ref().map(|it| it.began.elapsed()).filter(|age| *age >= NOTABLE_AGE);
        let value = match sample.as_ref().map(|it| it.result.clone()) {
            // The database may have recovered since.
            Some(Err(_)) if *is_running && age.is_some() => None,
            result => result.transpose()?.and_then(|value| value.downcast().ok()),
        };
        Ok(Reading { value, age, is_running: *is_running })
    }

    /// Forgets all results, which a change has outdated.
    pub(crate) fn clear(&self) {
        self.slots.lock().clear();
    }

    fn slot(&self, key: String) -> watch::Sender<Slot> {
        let mut slots = self.slots.lock();
        if slots.len() >= MAX_RESULTS && !slots.contains_key(&key) {
            slots.retain(|_, slot| slot.borrow().is_running);
        }
        slots.entry(key).or_default().clone()
    }
}

async fn run<T: Send + Sync + 'static>(
    slot: watch::Sender<Slot>,
    permits: Arc<Semaphore>,
    ping: Ping,
    query: impl Future<Output = Result<T, StoreError>>,
) {
    let requested = Instant::now();
    let _permit = permits.acquire().await;
    let began = Instant::now();
    let result = query.await.map(|value| Arc::new(value) as _).map_err(PageError::from);
    let (took, is_slow) = (began.elapsed(), requested.elapsed() >= WAIT);
    let previous = slot.borrow().sample.as_ref().filter(|it| it.result.is_ok()).map(|it| it.lifetime);
    let limit = previous.map_or(Duration::ZERO, |previous| MIN_LIFETIME.max(previous * MAX_GROWTH));
    let mut idle = limit.min(took * IDLE_FACTOR);
    if idle > MIN_LIFETIME && result.is_ok() {
        let sent = Instant::now();
        ping().await;
        idle = limit.min(took.saturating_sub(sent.elapsed() * REQUESTS_PER_QUERY) * IDLE_FACTOR);
    }
    let lifetime = match &result {
        Err(_) => MIN_LIFETIME,
        Ok(_) if is_slow => MIN_LIFETIME.max(idle),
        Ok(_) => idle,
    };
    slot.send_replace(Slot {
        sample: Some(Sample { result, began, expires: Instant::now() + lifetime, lifetime, is_slow }),
        is_running: false,
    });
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use aftercommit_core::Fault;
    use tokio::time::sleep;

    use super::*;

    fn with_latency(latency: Duration) -> Reads {
        Reads::new(Arc::new(move || Box::pin(sleep(latency))))
    }

    /// Reads the number of times that a query of this duration has run.
    async fn runs(reads: &Reads, counter: &Arc<AtomicU32>, duration: Duration) -> Reading<u32> {
        let counter = Arc::clone(counter);
        let query = async move {
            sleep(duration).await;
            Ok(counter.fetch_add(1, Ordering::Relaxed) + 1)
        };
        reads.get("key".to_owned(), query).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn fast_query_is_current_on_every_page() {
        let (reads, counter) = (with_latency(Duration::ZERO), Arc::default());
        for page in 1..5 {
            assert_eq!(
                runs(&reads, &counter, Duration::from_millis(5)).await.current(),
                Some(Arc::new(page))
            );
            sleep(Duration::from_secs(1)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_query_delays_no_page_and_runs_for_a_fixed_share_of_the_time() {
        let (reads, counter, second) = (with_latency(Duration::ZERO), Arc::default(), Duration::from_secs(1));
        assert!(runs(&reads, &counter, second).await.is_pending());
        sleep(second).await;
        for _ in 0..2000 {
            let began = Instant::now();
            assert!(runs(&reads, &counter, second).await.value.is_some());
            assert_eq!(began.elapsed(), Duration::ZERO);
            sleep(second / 10).await;
        }
        // After pauses of 2, 8 and 32 s, and then of 50 s each.
        assert_eq!(counter.load(Ordering::Relaxed), 7);
        sleep(Duration::from_secs(3600)).await;
        let old = runs(&reads, &counter, second).await;
        assert!(old.is_pending() && old.age > Some(Duration::from_secs(3600)) && old.current().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn one_slow_run_does_not_keep_a_small_table_stale() {
        let (reads, counter) = (with_latency(Duration::ZERO), Arc::default());
        for millis in [3000, 5, 3000, 5] {
            runs(&reads, &counter, Duration::from_millis(millis)).await;
            sleep(Duration::from_secs(6)).await;
        }
        assert_eq!(counter.load(Ordering::Relaxed), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn latency_does_not_count_as_the_cost_of_a_query() {
        let latency = Duration::from_millis(450);
        for (work, expected) in [(Duration::ZERO, 40), (Duration::from_secs(3), 4)] {
            let (reads, counter) = (with_latency(latency), Arc::default());
            for _ in 0..40 {
                runs(&reads, &counter, latency * 3 + work).await;
                sleep(Duration::from_millis(4500)).await;
            }
            assert_eq!(counter.load(Ordering::Relaxed), expected, "{work:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn brief_load_keeps_a_small_table_stale_only_briefly() {
        let (reads, counter) = (with_latency(Duration::ZERO), Arc::default());
        for millis in [5, 2000, 2000, 5] {
            runs(&reads, &counter, Duration::from_millis(millis)).await;
            sleep(Duration::from_secs(11)).await;
        }
        assert_eq!(counter.load(Ordering::Relaxed), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_error_does_not_outlast_the_outage() {
        let reads = with_latency(Duration::ZERO);
        let unavailable = || async {
            sleep(Duration::from_secs(5)).await;
            Err::<u32, _>(StoreError::new(Fault::Unavailable, "refused"))
        };
        assert!(reads.get("key".to_owned(), unavailable()).await.is_ok());
        sleep(Duration::from_secs(6)).await;
        assert!(reads.get("key".to_owned(), unavailable()).await.is_err());
        sleep(Duration::from_secs(10)).await;
        assert!(reads.get("key".to_owned(), async { Ok(7_u32) }).await.is_ok());
        sleep(WAIT).await;
        assert_eq!(reads.get("key".to_owned(), unavailable()).await.unwrap().value, Some(Arc::new(7)));
    }
}
