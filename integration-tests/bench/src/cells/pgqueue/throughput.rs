//! The rates at which the PostgreSQL broker and pgmq drain a backlog.
//!
//! - `pgqueue-one`: 6,000 messages, each with one `INSERT` in its own transaction. 8 lanes, with 16 connections in all.
//! - `pgqueue-ordered`: the same with 1,000 keys, each of which keeps its order.
//! - `pgqueue-set`: 60,000 messages, with one `INSERT` per batch. 4 lanes with batches of 1,000, and 12 connections in all.
//!
//! pgmq may use as many connections, all for workers. Before the rounds, it runs once with each of its settings, which also warms
//! up the server. The rounds use the fastest.

use crate::error::{Error, Result};
use crate::options::Options;
use crate::pgqueue::{Handler, rate_when_new};
use crate::plain::pgmq::{Pgmq, Script, Setting};
use crate::report::Row;
use crate::rounds::compare_rates;
use crate::target::Target;

const BATCH: usize = 1000;
const KEYS: u32 = 1000;

/// What distinguishes the cells.
struct Comparison {
    title: String,
    handler: Handler,
    messages: u32,
    /// With none, the messages are unordered.
    keys: u32,
    /// The numbers of messages per read to try for pgmq.
    reads: [i32; 3],
    required: f64,
    goal: f64,
}

pub(crate) async fn one(target: &Target, options: &Options) -> Result<Row> {
    let handler = Handler::Single;
    let comparison = Comparison {
        title: format!("one message per transaction, {} connections ÷ pgmq", handler.connections()),
        handler,
        messages: options.messages,
        keys: 0,
        reads: [1, 10, 50],
        required: 1.0,
        goal: 1.3,
    };
    comparison.measure(target, options.rounds).await
}

pub(crate) async fn ordered(target: &Target, options: &Options) -> Result<Row> {
    let comparison = Comparison {
        title: format!("ordered backlog of {KEYS} keys ÷ pgmq's grouped read"),
        handler: Handler::Single,
        messages: options.messages,
        keys: KEYS,
        reads: [10, 50, 125],
        required: 2.0,
        goal: 5.0,
    };
    comparison.measure(target, options.rounds).await
}

pub(crate) async fn set(target: &Target, options: &Options) -> Result<Row> {
    let comparison = Comparison {
        title: format!("batch handler with batches of {BATCH} ÷ pgmq's best setting"),
        handler: Handler::Batch(BATCH),
        messages: options.messages.saturating_mul(10),
        keys: 0,
        reads: [100, 500, 2_000],
        required: 1.0,
        goal: 2.0,
    };
    comparison.measure(target, options.rounds).await
}

impl Comparison {
    async fn measure(&self, target: &Target, rounds: usize) -> Result<Row> {
        let script = Script::fetch()?;
        let best = self.best_setting(target, &script).await?;
        let rate = async |is_aftercommit: bool| {
            if is_aftercommit {
                rate_when_new(target, self.handler, self.messages, self.keys).await
            } else {
                self.pgmq_rate(target, &script, best).await
            }
        };
        let rates = compare_rates(rounds, &self.title, [true, false], rate).await?;
        let note = format!("pgmq {}: {}; {} messages per run", script.version, describe(best), self.messages);
        Ok(Row { note, ..Row::of_rates(&self.title, &rates, Some(self.required), Some(self.goal)) })
    }

    async fn best_setting(&self, target: &Target, script: &Script) -> Result<Setting> {
        let is_batched = matches!(self.handler, Handler::Batch(_));
        let mut trials = Vec::new();
        // Fewer workers can be faster, because they contend less for the head of the queue.
        for connections in [self.handler.lanes(), self.handler.connections()] {
            for read in self.reads {
                let setting = Setting { connections, read, is_batched, is_grouped: self.keys > 0 };
                let rate = self.pgmq_rate(target, script, setting).await?;
                eprintln!("pgmq with {}: {rate:.0}/s", describe(setting));
                trials.push((setting, rate));
            }
        }
        let fastest = trials.into_iter().max_by(|(_, a), (_, b)| f64::total_cmp(a, b));
        fastest.map(|(setting, _)| setting).ok_or_else(|| Error::new("pgmq has no setting to try"))
    }

    async fn pgmq_rate(&self, target: &Target, script: &Script, setting: Setting) -> Result<f64> {
        let pgmq = Pgmq::create(target, script).await?;
        pgmq.fill(self.messages, self.keys).await?;
        let took = pgmq.drain(setting).await?;
        pgmq.database.verify_effects(self.messages).await?;
        pgmq.database.remove().await?;
        Ok(f64::from(self.messages) / took.as_secs_f64())
    }
}

fn describe(setting: Setting) -> String {
    format!("{} connections, reads of {}", setting.connections, setting.read)
}
