//! The program `aftercommit-bench`.

use std::process::ExitCode;

use aftercommit_bench::{Invocation, Options, Report, Result, Target};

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
            aftercommit_bench::consume(broker, &queue, work).await?;
            return Ok(ExitCode::SUCCESS);
        }
        Invocation::Report(page) => {
            aftercommit_bench::regenerate(&page)?;
            return Ok(ExitCode::SUCCESS);
        }
        Invocation::Help(text) => {
            println!("{text}");
            return Ok(ExitCode::SUCCESS);
        }
    };
    let mut reports = Vec::with_capacity(options.products.len());
    for product in &options.products {
        let target = Target::from_env(*product, options.keys)?;
        let report = aftercommit_bench::run(&target, &options).await?;
        if let Some(file) = &options.write {
            report.write(file)?;
        }
        reports.push(report);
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
