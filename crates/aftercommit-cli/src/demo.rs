//! The `demo` command.

#[cfg(all(feature = "console", feature = "sqlite", feature = "sqlqueue"))]
mod shop;

use aftercommit_diagnostics::command::CommandError;
use aftercommit_lab::{Demo, Figures, Program};

use crate::args::{DemoArgs, Order};
use crate::exit;
use crate::interrupt::{CLEANING_UP, interrupted};
use crate::lab::Progress;
use crate::output;

pub(crate) async fn run(args: DemoArgs) -> Result<u8, CommandError> {
    if args.console {
        #[cfg(all(feature = "console", feature = "sqlite", feature = "sqlqueue"))]
        return shop::run(args.listen.as_deref()).await;
        #[cfg(not(all(feature = "console", feature = "sqlite", feature = "sqlqueue")))]
        return Err(CommandError::NotCompiled(vec!["console", "sqlite", "sqlqueue"]));
    }
    let interrupted = interrupted(CLEANING_UP)?;
    let (broker, database) = args.run.urls(None)?;
    let demo = Demo {
        program: Program::this("role")?,
        broker,
        database,
        seed: args.seed,
        confirm_first: args.order == Order::ConfirmFirst,
    };
    let figures = demo.run(&Progress { lines: false }, interrupted).await?;
    if args.run.json {
        output::out(json(&figures))
    } else {
        print(&figures)
    }
    Ok(if figures.promise_held() { exit::OK } else { exit::FAILED })
}

fn json(figures: &Figures) -> serde_json::Value {
    let mut object = serde_json::json!(figures);
    object["verdict"] = figures.verdict().into();
    object
}

fn print(figures: &Figures) {
    let rows = [
        ("published", figures.published_total, "messages, each confirmed by the broker"),
        ("ids", figures.unique_message_ids, "distinct orders"),
        ("crashes", figures.crashes, "consumer processes that exited with code 137"),
        ("received", figures.received_total, "deliveries"),
        ("redelivered", figures.redelivered_count, "deliveries of a message delivered before"),
        ("duplicates", figures.duplicates_observed, "deliveries skipped by the inbox"),
        ("business rows", figures.business_rows, "in the database"),
        ("applied twice", figures.duplicates_applied, ""),
        ("lost", figures.lost, ""),
        ("left in queue", figures.queue_depth_after, ""),
    ];
    for (name, figure, what) in rows {
        output::out(format!("{name:14} {figure:5}  {what}").trim_end());
    }
    output::out(format!("{} (seed {}, {} ms)", figures.verdict(), figures.seed, figures.duration_ms));
}
