//! `mirror check` and `mirror verify`, on tables that the tests write themselves.

mod check;
mod verify;

use crate::job::Job;
use crate::run::Output;

/// Runs `aftercommit mirror` with the job's config file.
fn mirror(job: &Job, command: &str, original: &str, options: &[&str]) -> Output {
    job.home.run(&[&["mirror", command, "--config", "c.toml", "--original", original], options].concat())
}
