//! The peak memory and the duration of `aftercommit publish` to a queue file, for a long file and one a tenth as long.
//!
//! Each run publishes 1,000,000 or 100,000 JSON lines of about 35 bytes, with a new process to a new queue file in
//! `TMPDIR`. The clock covers the whole process, including its check of the file. The cell uses no broker, and is recorded
//! under the first one.

use std::fs::{self, File};
use std::io::{BufWriter, Write as _};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::error::{Error, Result};
use crate::options::Options;
use crate::process::peak_memory;
use crate::report::{Row, Unit};
use crate::rounds::run_pair;

const LONG: u32 = 1_000_000;
const SHORT: u32 = LONG / 10;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

const CONFIG: &str = r#"consumer = "bench"
broker = "sqlqueue:queue.db"
source = "orders"
id = "/id"
[on."*"]
sql = []"#;

struct Cost {
    mebibytes: f64,
    seconds: f64,
}

pub(super) async fn long_file(options: &Options) -> Result<Vec<Row>> {
    let mut costs = Vec::new();
    for round in 1..=options.rounds {
        costs.push(run_pair(round, [LONG, SHORT], publish).await?);
    }
    let row = |what: &str, unit, required: f64, value: fn(&Cost) -> f64| {
        let title = format!("{what} of `publish` to a queue file, {LONG} lines ÷ {SHORT}");
        let pairs: Vec<_> = costs.iter().map(|pair| pair.each_ref().map(value)).collect();
        Row::new(&title, unit, &pairs, Some(required), None)
    };
    Ok(vec![
        row("peak memory", Unit::Mebibytes, 1.2, |cost| cost.mebibytes).part("memory"),
        row("duration", Unit::Seconds, 12.0, |cost| cost.seconds).part("duration"),
    ])
}

async fn publish(lines: u32) -> Result<Cost> {
    let folder = tempfile::tempdir()?;
    fs::write(folder.path().join("bench.toml"), CONFIG)?;
    let mut input = BufWriter::new(File::create(folder.path().join("in.jsonl"))?);
    (0..lines).try_for_each(|number| writeln!(input, r#"{{"id":{number},"sku":"apple","qty":1}}"#))?;
    input.flush()?;
    // `cargo xtask bench` builds it next to this program.
    let mut command = Command::new(std::env::current_exe()?.with_file_name("aftercommit"));
    command.args(["publish", "in.jsonl", "--config", "bench.toml"]).env_remove("AFTERCOMMIT_BROKER_URL");
    command.current_dir(folder.path()).stdin(Stdio::null()).stdout(Stdio::null());
    let (began, mut program, mut mebibytes) = (Instant::now(), command.spawn()?, f64::NAN);
    let status = loop {
        if let Some(status) = program.try_wait()? {
            break status;
        }
        // A process that has just exited reports no memory.
        mebibytes = peak_memory(program.id()).unwrap_or(mebibytes);
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    };
    if !status.success() {
        return Err(Error::new(format!("`aftercommit publish` failed ({status})")));
    }
    let seconds = began.elapsed().as_secs_f64();
    eprintln!("{lines} lines: {mebibytes:.1} MiB, {seconds:.1} s");
    Ok(Cost { mebibytes, seconds })
}
