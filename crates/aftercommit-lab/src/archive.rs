//! Stores runs on disk in a form that can be diffed.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use aftercommit_diagnostics::command::CommandError;

use crate::error::{doing, failed};
use crate::{Card, Counter, Report, broker_of, database_of};

/// The directory that stores the runs of one experiment.
#[derive(Clone, Debug)]
pub struct Archive {
    group: PathBuf,
}

impl Archive {
    /// Creates the directory under `parent` for the named experiment on this broker and database.
    ///
    /// It writes a test file, so that an unwritable directory fails before the run instead of after it.
    ///
    /// # Errors
    /// [`CommandError::Failed`] if the directory is not writable, and [`CommandError::Usage`] if `counter` belongs to another
    /// experiment; otherwise as for [`broker_of`] and [`database_of`].
    pub fn open(
        experiment: &str,
        parent: &Path,
        broker: &str,
        database: &str,
        counter: Option<Counter>,
    ) -> Result<Self, CommandError> {
        Counter::check(counter, experiment)?;
        let (product, database) = (broker_of(broker)?, database_of(database)?);
        let counter = counter.map(|counter| format!("-{}", counter.as_str())).unwrap_or_default();
        let group = parent.join(format!("{product}-{database}-{experiment}{counter}"));
        let what = format!(
            "cannot write to the run archive {}; choose another directory with --out DIR",
            group.display()
        );
        fs::create_dir_all(&group).and_then(|()| check_writable(&group)).map_err(doing(what))?;
        Ok(Self { group })
    }

    /// Stores a run in a new directory, and returns its path.
    ///
    /// The files are `card.txt`, `card.json` and `log.txt`, which has placeholders for times so that runs can be
    /// diffed.
    ///
    /// # Errors
    /// [`CommandError::Failed`] if writing fails.
    pub fn store(&self, report: &Report) -> Result<PathBuf, CommandError> {
        let folder = self.folder(&report.card)?;
        let json = format!("{:#}\n", report.card.to_json());
        let files = [("log.txt", log(report)), ("card.txt", report.card.to_string()), ("card.json", json)];
        for (name, text) in files {
            let path = folder.join(name);
            fs::write(&path, text).map_err(doing(format!("writing {}", path.display())))?;
        }
        Ok(folder)
    }

    /// Creates a unique directory: two runs may finish in the same millisecond.
    fn folder(&self, card: &Card) -> Result<PathBuf, CommandError> {
        let time = card.captured_at.replace(':', "-");
        let named = |n: u32| self.group.join(if n == 0 { time.clone() } else { format!("{time}-{n}") });
        for path in (0..1000).map(named) {
            match fs::create_dir(&path) {
                Ok(()) => return Ok(path),
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
                Err(error) => {
                    return Err(doing(format!("creating the directory {}", path.display()))(error));
                }
            }
        }
        Err(failed(format!("{} already has 1000 runs with this timestamp", self.group.display())))
    }
}

/// Writes and deletes about as much data as a run stores.
fn check_writable(folder: &Path) -> std::io::Result<()> {
    let mut file = tempfile::Builder::new().prefix(".try-").tempfile_in(folder)?;
    file.write_all(&[b' '; 16 << 10])?;
    file.as_file().sync_all()?;
    file.close()
}

fn log(report: &Report) -> String {
    let lines = report.lines.iter().map(|line| line.normalised().to_string());
    let assertions = report.card.assertions.iter().map(ToString::to_string);
    lines.chain(assertions).map(|line| line + "\n").collect()
}
