//! The console on a large database: its pages against those of a small one, and a consumer with it open against without.
//!
//! Eleven pages are requested over HTTP with 10 million inbox records and a million dead letters. Each round starts a new
//! console, and times its first response, the first that has all its counts, and later ones. Counts read every match, so the
//! first two are compared with a tenth of that size, and later responses with 10,000 of each. The page with the highest ratio
//! is reported, and as `longest` the one that takes the most time.
//!
//! Then a consumer handles ten times `--messages` on the large inbox, with and without a request for the overview every
//! second, as from five tabs. Single rounds of that range from 0.75 to 1.24, so it needs 15.

use std::time::{Duration, Instant};

use aftercommit_admin::Admin;
use aftercommit_console::{Access, Console, User};
use aftercommit_sql::PgInbox;
use sqlx::AssertSqlSafe;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::throughput::{row, shape};
use super::{large, search};
use crate::app;
use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::options::Options;
use crate::report::{Figure, Row, Unit};
use crate::rounds::{Run, repeat, run_consumer, run_pair};
use crate::target::Target;

/// Inbox records and dead letters.
const SIZES: [(u32, i32); 3] = [(10_000_000, 1_000_000), (1_000_000, 100_000), (10_000, 10_000)];

/// Each time's name and title, the index of its baseline's size, and its limit.
const KINDS: [(&str, &str, usize, f64); 3] = [
    ("first", "first response", 1, search::LINEAR),
    ("counts", "first response with all counts", 1, search::LINEAR),
    ("reload", "later responses", 2, 3.0),
];

/// A page is requested for this long in each round.
const SAMPLE: Duration = Duration::from_millis(300);

/// As five open tabs.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Each page's name, its address, and text that it has when it is complete.
const PAGES: [(&str, &str, &str); 11] = [
    ("overview", "overview", "000 dead letters"),
    ("failures", "failures", "000 dead letters"),
    ("cause", "failures?consumer=billing&class=poison&cause=order+%23+not+found", "995 dead letters"),
    ("filter", "failures?type=type-1&age=7d", "Causes"),
    ("text", "failures?error=order+500+not", "1 dead letter"),
    ("failure", "failure?row=1000000000001", "200 bytes"),
    ("confirm", "failure-action?action=replay&cause=order+%23+not+found", "995 dead letters?"),
    ("search", "search?id=evt-3", "Stored as a dead letter"),
    ("outbox", "outbox", "No failed events"),
    ("doctor", "doctor", "No risk of loss"),
    ("audit", "audit", "No changes yet"),
];

/// A console that runs until it is dropped.
struct Client {
    origin: String,
    bearer: String,
    agent: ureq::Agent,
    _stop: DropGuard,
}

impl Client {
    async fn start(store: &PgInbox) -> Result<Self> {
        let (listener, stop) = (TcpListener::bind("127.0.0.1:0").await?, CancellationToken::new());
        let (origin, (access, token)) =
            (format!("http://{}", listener.local_addr()?), Access::random_token(User::new("bench")));
        tokio::spawn(
            Console::new(Admin::new(store.clone(), store.outbox())?, access).serve(listener, stop.clone()),
        );
        let agent = ureq::Agent::config_builder().proxy(None).build().new_agent();
        Ok(Self { origin, bearer: format!("Bearer {}", token.expose()), agent, _stop: stop.drop_guard() })
    }

    async fn get(&self, page: &str) -> Result<String> {
        let request = self.agent.get(format!("{}/{page}", self.origin)).header("authorization", &self.bearer);
        Ok(tokio::task::spawn_blocking(|| request.call()?.body_mut().read_to_string()).await??)
    }

    /// The milliseconds until the first response, and until one has all its counts.
    async fn load(&self, page: &str, expected: &str) -> Result<[f64; 2]> {
        let (began, mut first) = (Instant::now(), None);
        loop {
            let (html, millis) = (self.get(page).await?, began.elapsed().as_secs_f64() * 1e3);
            let first = *first.get_or_insert(millis);
            if !html.contains("<progress") {
                return html
                    .contains(expected)
                    .then_some([first, millis])
                    .ok_or_else(|| Error::new(format!("{page} lacks {expected:?}")));
            }
        }
    }

    /// The median milliseconds of a response, once the page has been complete.
    async fn reload(&self, page: &str) -> Result<f64> {
        let (end, mut samples) = (Instant::now() + SAMPLE, Vec::new());
        while Instant::now() < end {
            let began = Instant::now();
            self.get(page).await?;
            samples.push(began.elapsed().as_secs_f64() * 1e3);
        }
        Ok(Figure::of(samples).median)
    }

    async fn keep_open(&self) -> Result<()> {
        loop {
            self.get("overview").await?;
            tokio::time::sleep(REFRESH_INTERVAL).await;
        }
    }
}

pub(super) async fn large_database(target: &Target, options: &Options) -> Result<Vec<Row>> {
    let [large, tenth, small] = SIZES.map(|(_, rows)| format!("bench_console_{}_{rows}", std::process::id()));
    let stores = [
        app::store(target, &large, 2).await?,
        app::store(target, &tenth, 2).await?,
        app::store(target, &small, 2).await?,
    ];
    let rows = async {
        for (store, (records, dead_letters)) in stores.iter().zip(SIZES) {
            large::fill(store, records).await?;
            search::fill(store, dead_letters).await?;
        }
        let mut rows = pages(&stores, options.rounds).await?;
        rows.push(beside_consumer(target, options, &large, &stores[0]).await?);
        Ok(rows)
    }
    .await;
    sqlx::raw_sql(AssertSqlSafe(format!("DROP SCHEMA {large}, {tenth}, {small} CASCADE")))
        .execute(stores[0].pool())
        .await?;
    rows
}

/// For each of the three times, the page with the highest ratio and the one that takes longest.
async fn pages(stores: &[PgInbox; 3], rounds: usize) -> Result<Vec<Row>> {
    let mut measured = KINDS.map(|_| Vec::new());
    for (name, page, expected) in PAGES {
        let mut runs = vec![[[0.0; KINDS.len()]; SIZES.len()]; rounds];
        for (round, times) in runs.iter_mut().enumerate() {
            // The order rotates, so that a drift of the machine affects all three.
            for size in (0..3).map(|step| (round + step) % 3) {
                let client = Client::start(&stores[size]).await?;
                let [first, complete] = client.load(page, expected).await?;
                times[size] = [first, complete, client.reload(page).await?];
            }
        }
        for (index, (kind, title, baseline, limit)) in KINDS.into_iter().enumerate() {
            let pairs = Vec::from_iter(runs.iter().map(|times| [times[0][index], times[baseline][index]]));
            let title = format!("{name} page's {title}, {} dead letters ÷ {}", SIZES[0].1, SIZES[baseline].1);
            let row = Row::new(&title, Unit::Milliseconds, &pairs, Some(limit), None).part(kind);
            eprintln!(
                "{name}, {kind}: {:.1} ms ÷ {:.1} ms = {:.2}",
                row.aftercommit, row.baseline, row.ratio.median
            );
            measured[index].push(row);
        }
    }
    let worst = |pages: &Vec<Row>| {
        let highest =
            |figure: fn(&Row) -> f64| pages.iter().max_by(|a, b| figure(a).total_cmp(&figure(b))).cloned();
        let longest = highest(|row| row.aftercommit).map(|row| Row {
            name: format!("{}-longest", row.name),
            required: None,
            ..row
        });
        [highest(|row| row.ratio.median), longest]
    };
    Ok(measured.iter().flat_map(worst).flatten().collect())
}

async fn beside_consumer(target: &Target, options: &Options, schema: &str, store: &PgInbox) -> Result<Row> {
    const TITLE: &str = "a consumer with the console open ÷ closed";
    let (client, shape, messages) =
        (Client::start(store).await?, shape(options, 16, 1)?, options.messages * 10);
    let run = async |number: usize, is_open: bool| -> Result<Run> {
        let (mut fixture, started) = (Fixture::open(target).await?, CancellationToken::new());
        fixture.first_number = u32::try_from(number)? * messages;
        let build = async |fixture: &Fixture| {
            let store = app::store_for(target, schema, &fixture.name, shape.connections).await?;
            started.cancel();
            Ok(app::inserting(store).lanes(shape.connections))
        };
        let watch = async {
            started.cancelled().await;
            client.keep_open().await
        };
        tokio::select! {
            run = run_consumer(fixture, messages, shape.prefetch, build) => run,
            Err(error) = watch, if is_open => Err(error),
        }
    };
    let round = async |round| {
        run_pair(round, [true, false], async |is_open| run(2 * round + usize::from(is_open), is_open).await)
            .await
    };
    Ok(row(TITLE, &repeat(options.rounds, TITLE, round).await?, Some(0.95), None).part("open"))
}
