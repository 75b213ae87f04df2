use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::flavor::{Flavor, Programs};
use crate::error::{Context, Result};
use crate::ports::must_be_free;
use crate::process::{detached, run};
use crate::programs::build;
use crate::services::{Identity, Server, Service as _};
use crate::wait::Progress;

/// One MySQL or MariaDB server: a folder with its data, log and pid file, and a port.
#[derive(Debug)]
pub struct MySqlServer {
    pub(super) flavor: Flavor,
    pub(super) folder: PathBuf,
    pub(super) port: u16,
    /// Lines for the `[mysqld]` section that override the defaults.
    pub(super) config: String,
}

/// Isolation, durability, the binary log and TLS keep the server's defaults.
///
/// The character set is that of the official builds and of Debian's configuration. Tables share one file, which
/// halves the time to create and drop them.
const SETTINGS: &str = "\
bind_address = 127.0.0.1
socket =
skip_name_resolve
character_set_server = utf8mb4
performance_schema = OFF
innodb_file_per_table = OFF
";

/// Dedicated log threads cost more than they save with few cores.
const MYSQL_SETTINGS: &str = "\
mysqlx = OFF
max_binlog_size = 64M
binlog_expire_logs_seconds = 600
innodb_log_writer_threads = OFF
";

/// The first statement loads the grant tables, without which MariaDB's installer cannot create a user.
const ACCOUNT: &str = "\
FLUSH PRIVILEGES;
CREATE DATABASE aftercommit CHARACTER SET utf8mb4;
CREATE USER aftercommit@'%';
GRANT ALL ON *.* TO aftercommit@'%' WITH GRANT OPTION;
";

impl Server for MySqlServer {
    fn identity(&self) -> Identity<'_> {
        Identity { name: self.flavor.name(), folder: &self.folder, port: self.port }
    }

    fn prepare(&self, progress: Progress<'_>) -> Result<Command> {
        must_be_free(self.port, self.flavor.name())?;
        let programs = self.flavor.programs()?;
        fs::create_dir_all(&self.folder).with_context(|| format!("creating {}", self.folder.display()))?;
        let data = self.folder.join("data");
        if !data.exists() {
            progress("creating the data directory");
            build(&data, |unfinished| self.initialise(&programs, unfinished))?;
        }
        let mut server = detached(&programs.server, None);
        server.args(self.arguments(programs.flavor, &data, &self.config)?);
        Ok(server)
    }

    fn probe(&self) -> Result<()> {
        self.query("SELECT 1").map(drop)
    }
}

impl MySqlServer {
    /// Leaves out the extra lines, because a setting such as `read_only` would prevent the initialisation.
    fn initialise(&self, programs: &Programs, data: &Path) -> Result<()> {
        let account = self.write("account.sql", ACCOUNT)?;
        let mut installer = Command::new(&programs.installer);
        installer.args(self.arguments(programs.flavor, data, "")?);
        match programs.flavor {
            Flavor::MySql => installer.args(["--initialize-insecure", &format!("--init-file={account}")]),
            Flavor::MariaDb => {
                installer.args(["--skip-test-db", "--skip-name-resolve", &format!("--extra-file={account}")])
            }
        };
        run(installer).map(drop)
    }

    /// Writes the option file, and returns the arguments that select it and the data directory.
    fn arguments(&self, flavor: Flavor, data: &Path, extra: &str) -> Result<[String; 2]> {
        let file = self.write("my.cnf", &full_config(flavor, self.port, &self.folder, extra))?;
        Ok([format!("--defaults-file={file}"), format!("--datadir={}", data.display())])
    }

    /// Returns the file's path.
    fn write(&self, name: &str, text: &str) -> Result<String> {
        let file = self.folder.join(name);
        fs::write(&file, text).with_context(|| format!("writing {}", file.display()))?;
        Ok(file.display().to_string())
    }

    pub(super) fn query(&self, sql: &str) -> Result<String> {
        let mut client = Command::new(self.flavor.programs()?.client);
        // The client reads a password from these, even with `--no-defaults`.
        client.env_remove("MYSQL_PWD").env("MYSQL_TEST_LOGIN_FILE", self.folder.join("no-login-file"));
        client.args(["--no-defaults", "--batch", "--skip-column-names", "--connect-timeout=5"]);
        client.args(["--host=127.0.0.1", &format!("--port={}", self.port), "--user=aftercommit"]);
        client.args(["--default-character-set=utf8mb4", "--database=aftercommit", "--execute", sql]);
        run(client)
    }
}

fn full_config(flavor: Flavor, port: u16, folder: &Path, extra: &str) -> String {
    let own = if flavor == Flavor::MySql { MYSQL_SETTINGS } else { "" };
    // Both servers run as root only when asked to.
    let user = if rustix::process::geteuid().is_root() { "user = root\n" } else { "" };
    // A starting server deletes all temporary tables in its `tmpdir`, including those of other servers.
    let tmpdir = folder.display();
    format!("[mysqld]\nport = {port}\ntmpdir = \"{tmpdir}\"\n{user}{SETTINGS}{own}{extra}\n")
}
