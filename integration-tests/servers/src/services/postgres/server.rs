use std::fs;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use crate::conda;
use crate::error::{Context, Error, Result};
use crate::ports::must_be_free;
use crate::process::{Process, User, command, detached, run};
use crate::services::{Distribution, Identity, Server};
use crate::wait::{self, Progress};

/// One PostgreSQL server: a folder with its data, log and pid file, and a port.
#[derive(Debug)]
pub struct PostgresServer {
    pub(crate) folder: PathBuf,
    pub(crate) port: u16,
    /// Lines for postgresql.conf that override the defaults.
    pub(crate) config: String,
}

const STOP_TIMEOUT: Duration = Duration::from_secs(30);

impl Server for PostgresServer {
    fn identity(&self) -> Identity<'_> {
        Identity { name: "postgres", folder: &self.folder, port: self.port }
    }

    fn prepare(&self, progress: Progress<'_>) -> Result<Command> {
        must_be_free(self.port, "PostgreSQL")?;
        let programs = programs()?;
        let user = server_user()?;
        self.create_folder(user.as_ref())?;
        let data = self.folder.join("data");
        if !data.exists() {
            progress("creating the data directory");
            self.initialise(&programs, &data, user.as_ref())?;
        }
        end_sessions(&data, Duration::from_secs(5))?;
        remove_stale_lock(&data)?;
        let file = data.join("postgresql.conf");
        fs::write(&file, self.full_config()).with_context(|| format!("writing {}", file.display()))?;
        let mut postgres = detached(programs.join("postgres"), user.as_ref());
        postgres.arg("-D").arg(&data);
        Ok(postgres)
    }

    fn probe(&self) -> Result<()> {
        self.query("postgres", "SELECT 1").map(drop)
    }

    fn start_timeout(&self) -> Duration {
        Duration::from_secs(60)
    }

    fn stop_timeout(&self) -> Duration {
        STOP_TIMEOUT
    }

    fn after_ready(&self) -> Result<()> {
        let known = self.query("postgres", "SELECT 1 FROM pg_database WHERE datname = 'aftercommit'")?;
        if known.trim().is_empty() {
            self.query("postgres", "CREATE DATABASE aftercommit")?;
        }
        Ok(())
    }

    /// `INT` is PostgreSQL's fast shutdown.
    fn stop(&self) -> Result<()> {
        self.end(Signal::INT)
    }

    /// Also kills the sessions, which otherwise run until they notice that the postmaster is gone.
    fn kill(&self) -> Result<()> {
        self.end(Signal::KILL)?;
        end_sessions(&self.folder.join("data"), Duration::ZERO)
    }
}

/// The path of the client that belongs to the server.
///
/// # Errors
///
/// If PostgreSQL is not installed.
pub fn psql() -> Result<PathBuf> {
    Ok(programs()?.join("psql"))
}

impl PostgresServer {
    fn create_folder(&self, user: Option<&User>) -> Result<()> {
        let what = || format!("preparing {}", self.folder.display());
        fs::create_dir_all(&self.folder).with_context(what)?;
        let Some(user) = user else {
            return Ok(());
        };
        chown(&self.folder, Some(user.uid), Some(user.gid)).with_context(what)?;
        let mut test = command("test", Some(user));
        test.arg("-x").arg(&self.folder);
        run(test).map(drop).map_err(|_| {
            Error::new(format!(
                "user {} cannot reach {}: set AFTERCOMMIT_SERVICES_DIR to a folder that every user may enter",
                user.name,
                self.folder.display()
            ))
        })
    }

    /// Uses a temporary name, so that an interrupted run does not leave an incomplete data directory.
    fn initialise(&self, programs: &Path, data: &Path, user: Option<&User>) -> Result<()> {
        let unfinished = self.folder.join("data.unfinished");
        if unfinished.exists() {
            fs::remove_dir_all(&unfinished).with_context(|| format!("removing {}", unfinished.display()))?;
        }
        let mut initdb = command(programs.join("initdb"), user);
        initdb.args([
            "--auth=trust",
            "--username=aftercommit",
            "--encoding=UTF8",
            "--locale=C.UTF-8",
            "--no-sync",
        ]);
        initdb.arg("-D").arg(&unfinished);
        run(initdb)?;
        fs::rename(&unfinished, data).with_context(|| format!("renaming {}", unfinished.display()))
    }

    /// Creates the data directory as a standby of the server at this port.
    pub(super) fn copy_from(&self, primary: u16) -> Result<()> {
        let user = server_user()?;
        self.create_folder(user.as_ref())?;
        let mut backup = command(programs()?.join("pg_basebackup"), user.as_ref());
        backup.args(["--write-recovery-conf", "--no-sync", "--checkpoint=fast", "--no-password"]);
        backup.args(["--host=127.0.0.1", &format!("--port={primary}"), "--username=aftercommit"]);
        backup.arg("-D").arg(self.folder.join("data"));
        run(backup).map(drop)
    }

    pub(crate) fn query(&self, database: &str, sql: &str) -> Result<String> {
        let mut psql = Command::new(psql()?);
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"PG")) {
            psql.env_remove(name);
        }
        psql.env("PGCONNECT_TIMEOUT", "5").env("LC_ALL", "C");
        psql.args([
            "--no-psqlrc",
            "--quiet",
            "--tuples-only",
            "--no-align",
            "--no-password",
            "--host=127.0.0.1",
        ]);
        psql.args([&format!("--port={}", self.port), "--username=aftercommit"]);
        psql.args([&format!("--dbname={database}"), "--command", sql]);
        run(psql)
    }

    fn full_config(&self) -> String {
        format!(
            "listen_addresses = '127.0.0.1'\nport = {}\nunix_socket_directories = ''\n\
             fsync = on\nsynchronous_commit = on\nfull_page_writes = on\n\
             timezone = 'UTC'\nlog_timezone = 'UTC'\nlc_messages = 'C'\nlog_line_prefix = '%m [%p] '\n{}\n",
            self.port, self.config
        )
    }
}

/// PostgreSQL refuses to start while sessions of a killed server remain. Kills those that do not exit within `grace`.
fn end_sessions(data: &Path, grace: Duration) -> Result<()> {
    let data = fs::canonicalize(data).with_context(|| format!("resolving {}", data.display()))?;
    let all_exited = || Ok(Process::in_folder(&data).is_empty());
    if wait::until("sessions of a killed server", grace, wait::NO_PROGRESS, all_exited).is_ok() {
        return Ok(());
    }
    Process::in_folder(&data).iter().try_for_each(|session| session.end(Signal::KILL, STOP_TIMEOUT))
}

/// PostgreSQL also refuses to start if the pid in its lock file exists, even if another program has it after a reboot.
/// The file is stale once no process uses the data directory.
fn remove_stale_lock(data: &Path) -> Result<()> {
    Process::forget(&data.join("postmaster.pid"))
}

pub(crate) fn version() -> Result<String> {
    let mut postgres = Command::new(programs()?.join("postgres"));
    postgres.arg("--version");
    Ok(run(postgres)?.trim().trim_start_matches("postgres (PostgreSQL) ").to_owned())
}

/// The folder of PostgreSQL's programs. Debian keeps them out of `PATH`, in a folder per version; the newest is used.
pub(crate) fn programs() -> Result<PathBuf> {
    if Distribution::from_env()? == Distribution::CondaForge {
        return Ok(conda::SERVERS.prefix()?.join("bin"));
    }
    let version = |path: &Path| path.file_name().and_then(|n| n.to_str()).and_then(|n| n.parse::<u32>().ok());
    let debian = fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten()
        .filter_map(|entry| Some(entry.ok()?.path()));
    let newest = debian.filter(|path| path.join("bin/postgres").exists()).max_by_key(|path| version(path));
    let on_path = || {
        let path = std::env::var_os("PATH")?;
        std::env::split_paths(&path).find(|dir| dir.join("initdb").exists() && dir.join("postgres").exists())
    };
    newest
        .map(|path| path.join("bin"))
        .or_else(on_path)
        .ok_or_else(|| Error::new("PostgreSQL is not installed: run `cargo xtask setup`"))
}

/// PostgreSQL refuses to run as root. The user `postgres` exists only where a system package created it.
pub(super) fn server_user() -> Result<Option<User>> {
    if !rustix::process::geteuid().is_root() {
        return Ok(None);
    }
    let accounts = fs::read_to_string("/etc/passwd").with_context(|| "reading /etc/passwd".to_owned())?;
    let user = ["postgres", "nobody"].into_iter().find_map(|name| {
        let account = accounts.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        let mut fields = account.split(':').skip(1);
        Some(User { name, uid: fields.next()?.parse().ok()?, gid: fields.next()?.parse().ok()? })
    });
    user.map(Some).ok_or_else(|| Error::new("PostgreSQL cannot run as root: run `useradd --system postgres`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_settings_follow_the_defaults() {
        let config = PostgresServer { folder: PathBuf::new(), port: 1, config: "fsync = off".to_owned() }
            .full_config();
        assert!(config.find("fsync = on").unwrap() < config.find("fsync = off").unwrap());
    }
}
