//! A slow handler on a RocketMQ FIFO topic, against the same on a NORMAL topic.
//!
//! Eight lanes handle 600 messages of 200 keys, and the handler waits 50 ms before its insert. On the FIFO topic, the order
//! of each key is verified.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::Outgoing;
use aftercommit_inbox::{Consumer, handler_fn};

use crate::error::Result;
use crate::fixture::Fixture;
use crate::options::Options;
use crate::progress::{Progress, check_order};
use crate::report::Row;
use crate::rounds::compare_rates;
use crate::target::{Product, Target};
use crate::{app, payload};

const TITLE: &str = "FIFO topic ÷ NORMAL, 200 keys, 8 lanes of 50 ms";
const KEYS: u32 = 200;
const LANES: usize = 8;
const HANDLER_TIME: Duration = Duration::from_millis(50);

pub(super) async fn against_normal(target: &Target, options: &Options) -> Result<Row> {
    let side = async |is_fifo| run(target, is_fifo, options.messages / 10).await;
    let rates = compare_rates(options.rounds, TITLE, [true, false], side).await?;
    Ok(Row::of_rates(TITLE, &rates, Some(0.7), None))
}

async fn run(target: &Target, is_fifo: bool, messages: u32) -> Result<f64> {
    let target = target.with_query(Product::RocketMq, &format!("fifo={is_fifo}"));
    let mut fixture = Fixture::open(&target).await?;
    app::declare(&fixture).await?;
    let outgoing = |number| {
        let message = payload::message(number);
        Outgoing::new(app::destination(&fixture), message.with_key(format!("key-{}", number % KEYS)))
    };
    app::publish_all(&fixture, (0..messages).map(outgoing)).await?;

    let progress = Progress::new(messages);
    let shared = Arc::clone(&progress);
    let handler =
        handler_fn(move |db, message| Box::pin(Arc::clone(&shared).handle(db, message, HANDLER_TIME)));
    let consumer = Consumer::new(app::store(&target, &fixture.name, LANES).await?, handler).lanes(LANES);
    let running = app::start_unmetered(&fixture, consumer).await?;
    let rate = progress.measure().await?;
    running.until(async {}).await?;

    let numbers = progress.numbers();
    if is_fifo {
        check_order(numbers.iter().map(|number| (number % KEYS, i64::from(number / KEYS))))?;
    }
    fixture.verify_effects(u32::try_from(numbers.len())?).await?;
    fixture.close().await?;
    Ok(rate)
}
