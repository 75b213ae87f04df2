//! Benchmarks of aftercommit against hand-written loops.
//!
//! Every figure is a **ratio within one run**: aftercommit and its baseline alternate on the same servers, and the
//! result is the median of the rounds' ratios. The baselines ([`plain`]) use only the broker and database clients.

mod ack_window;
mod app;
mod cells;
mod child;
mod database;
mod error;
mod fixture;
mod http_app;
mod meter;
mod metered;
mod mysql;
mod options;
mod payload;
mod pgqueue;
mod plain;
mod process;
mod progress;
mod proxy;
mod queue;
mod relay;
mod report;
mod rounds;
mod snapshot;
mod starts;
mod target;

use std::process::ExitCode;

use error::Result;
use options::{Invocation, Options};
use report::Report;
use target::Target;

#[tokio::main]
async fn main() -> ExitCode {
    match call().await {
        Ok(code) => code,
        Err(error) => {
            eprintln!("aftercommit-bench: {error}");
            ExitCode::from(2)
        }
    }
}

async fn call() -> Result<ExitCode> {
    let options = match Options::parse(std::env::args().skip(1))? {
        Invocation::Measure(options) => options,
        Invocation::Consume { broker, queue, work } => {
            child::consume(broker, &queue, work).await?;
            return Ok(ExitCode::SUCCESS);
        }
        Invocation::Report(page) => {
            report::regenerate(&page)?;
            return Ok(ExitCode::SUCCESS);
        }
        Invocation::Record(page) => {
            report::of_script(&std::io::read_to_string(std::io::stdin())?).await?.write(&page)?;
            return Ok(ExitCode::SUCCESS);
        }
        Invocation::Help(text) => {
            println!("{text}");
            return Ok(ExitCode::SUCCESS);
        }
    };
    payload::set_size(options.bytes);
    let mut reports = Vec::with_capacity(options.products.len());
    for product in &options.products {
        let target = Target::from_env(*product, options.keys)?.with_queue_type(&options.queue_type);
        reports.push(cells::run(&target, &options).await?);
    }
    let passed = reports.iter().all(Report::passed);
    if options.json {
        println!("{}", serde_json::to_string_pretty(&reports)?);
    } else {
        for report in &reports {
            println!("{}\n", report.text());
        }
        println!("{}", if passed { "PASS: every threshold is met" } else { "FAIL: a threshold is missed" });
    }
    Ok(if passed || options.no_bar { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
