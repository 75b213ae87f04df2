//! Stored copies of runs, made so that two of them can be compared.

use std::fmt::Write;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use crate::{Card, Counter, Experiment, LabError, Report, broker_of, database_of};

/// A folder for the copies of the runs of one experiment.
#[derive(Clone, Debug)]
pub struct Archive {
    group: PathBuf,
}

impl Archive {
    /// The folder below `parent` for `consumer-crash` with a broker and a database. It is made, and tried for writing: that
    /// nothing can be written is found out before a run, not after it.
    ///
    /// # Errors
    /// [`LabError::Failed`] when nothing can be written there; as [`broker_of`] and [`database_of`] otherwise.
    pub fn open(
        parent: &Path,
        broker: &str,
        database: &str,
        counter: Option<Counter>,
    ) -> Result<Self, LabError> {
        Self::open_for(Experiment::CONSUMER_CRASH, parent, broker, database, counter)
    }

    /// The same for the experiment of this name.
    ///
    /// # Errors
    /// As [`open`](Self::open), and [`LabError::Usage`] for another experiment's counter-experiment.
    pub fn open_for(
        experiment: &str,
        parent: &Path,
        broker: &str,
        database: &str,
        counter: Option<Counter>,
    ) -> Result<Self, LabError> {
        Counter::check(counter, experiment)?;
        let (product, database) = (broker_of(broker)?, database_of(database)?);
        let counter = counter.map(|counter| format!("-{}", counter.as_str())).unwrap_or_default();
        let group = parent.join(format!("{product}-{database}-{experiment}{counter}"));
        let failed = |error| {
            let what = format!(
                "the folder {} for copies of runs cannot be written, say another one with --out DIR",
                group.display()
            );
            LabError::doing::<std::io::Error>(what)(error)
        };
        fs::create_dir_all(&group).and_then(|()| check_writable(&group)).map_err(failed)?;
        Ok(Self { group })
    }

    /// Stores a run in a new folder: `log.txt` (with placeholders for times, so that two runs that did the same have the
    /// same), `card.txt`, `card.json`. Answers with the folder.
    ///
    /// # Errors
    /// [`LabError::Failed`] when it cannot be written.
    pub fn store(&self, report: &Report) -> Result<PathBuf, LabError> {
        let folder = self.folder(&report.card)?;
        let json = format!("{:#}\n", report.card.to_json());
        let files = [("log.txt", log(report)), ("card.txt", report.card.to_string()), ("card.json", json)];
        for (name, text) in files {
            let path = folder.join(name);
            fs::write(&path, text).map_err(LabError::doing(format!("writing {}", path.display())))?;
        }
        Ok(folder)
    }

    /// A folder that nobody else has: two runs may end in the same millisecond.
    fn folder(&self, card: &Card) -> Result<PathBuf, LabError> {
        let time: String = card.captured_at.chars().map(|c| if c == ':' { '-' } else { c }).collect();
        let named = |n: u32| self.group.join(if n == 0 { time.clone() } else { format!("{time}-{n}") });
        for path in (0..1000).map(named) {
            match fs::create_dir(&path) {
                Ok(()) => return Ok(path),
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
                Err(error) => {
                    return Err(LabError::doing(format!("making the folder {}", path.display()))(error));
                }
            }
        }
        Err(LabError::failed(format!("{} has a thousand runs of one moment", self.group.display())))
    }
}

/// As much as a run writes, and nothing of it stays.
fn check_writable(folder: &Path) -> std::io::Result<()> {
    let mut file = tempfile::Builder::new().prefix(".try-").tempfile_in(folder)?;
    file.write_all(&[b' '; 16 << 10])?;
    file.as_file().sync_all()?;
    file.close()
}

fn log(report: &Report) -> String {
    let mut text = String::new();
    for line in &report.lines {
        // Writing to a text cannot fail.
        let _ = writeln!(text, "{}", line.normalised());
    }
    for assertion in &report.card.assertions {
        let _ = writeln!(text, "{assertion}");
    }
    text
}
