//! Private nodes: servers owned by one test, and removed even if that test is killed.

use std::fs::{DirBuilder, Permissions, set_permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::process::Signal;

use super::Server;
use crate::error::{Context, Error, Result};
use crate::ports::Reserved;
use crate::process::Process;
use crate::wait::NO_PROGRESS;

/// A server for one test, with its own folder and with ports that stay the same across restarts.
///
/// It is removed when dropped, and when the test process dies. Methods fail as described for [`Server`].
#[derive(Debug)]
pub struct PrivateNode<S> {
    pub(super) server: S,
    // Dropped in this order, so that the ports stay reserved until the server has exited.
    _cleanup: Cleanup,
    _ports: Vec<Reserved>,
}

impl<S: Server> PrivateNode<S> {
    /// Creates the folder and lets `configure` reserve ports, without starting the server. `signal` ends it on drop.
    pub(super) fn create(
        name: &str,
        signal: &str,
        configure: impl FnOnce(PathBuf, &mut Vec<Reserved>) -> Result<S>,
    ) -> Result<Self> {
        let mut ports = Vec::new();
        let folder = folder(name)?;
        let cleanup = Cleanup::spawn(&folder, signal)?;
        Ok(Self { server: configure(folder, &mut ports)?, _cleanup: cleanup, _ports: ports })
    }

    pub(super) fn started(self) -> Result<Self> {
        self.start_again()?;
        Ok(self)
    }

    /// Starts the server on the same data and ports, and waits until it is ready.
    pub fn start_again(&self) -> Result<()> {
        self.server.start(NO_PROGRESS)
    }

    /// The server's process id, if it is running.
    #[must_use]
    pub fn pid(&self) -> Option<i32> {
        self.server.process().map(|process| process.pid())
    }

    /// What the server has logged so far.
    pub fn log(&self) -> Result<String> {
        let file = super::server::log(&self.server);
        std::fs::read_to_string(&file).with_context(|| format!("reading {}", file.display()))
    }

    /// Kills the server, even if it is frozen.
    pub fn kill(&self) -> Result<()> {
        self.server.kill()
    }

    /// Suspends the server's main process: connections stay open but get no response. Fails if it is not running.
    pub fn freeze(&self) -> Result<()> {
        self.running()?.freeze()
    }

    /// Resumes a frozen server. Fails if it is not running.
    pub fn thaw(&self) -> Result<()> {
        self.running()?.signal(Signal::CONT)
    }

    fn running(&self) -> Result<Process> {
        self.server
            .process()
            .ok_or_else(|| Error::new(format!("{} is not running", self.server.identity().name)))
    }
}

/// Waits for its input to close, which happens when the node is dropped or the test process dies. Then sends signal `$2`
/// to the processes in the pid files of folder `$1`, and removes the folder.
///
/// A killed PostgreSQL leaves a small System V memory segment, which its lock file names.
const SCRIPT: &str = r#"
read -r _
for file in "$1"/*.pid; do
    read -r pid _ 2>/dev/null <"$file" || continue
    kill -s "$2" "$pid" 2>/dev/null
    tries=0
    while kill -s 0 "$pid" 2>/dev/null && [ "$tries" -lt 100 ]; do
        sleep 0.05
        tries=$((tries + 1))
    done
    kill -s KILL "$pid" 2>/dev/null
done
segment=$(sed -n '7s/.* //p' "$1/data/postmaster.pid" 2>/dev/null)
[ -z "$segment" ] || ipcrm -m "$segment" 2>/dev/null
rm -rf "$1" 2>/dev/null || { sleep 1; rm -rf "$1"; }
"#;

/// The process that runs [`SCRIPT`]. `PR_SET_PDEATHSIG` cannot replace it, because it fires when the starting *thread* ends.
#[derive(Debug)]
struct Cleanup(Child);

impl Cleanup {
    fn spawn(folder: &Path, signal: &str) -> Result<Self> {
        let mut sh = Command::new("setsid");
        sh.args(["sh", "-c", SCRIPT, "aftercommit-keeper"]).arg(folder).arg(signal).current_dir("/");
        sh.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        sh.spawn().map(Self).with_context(|| "starting the cleanup process of a private node".to_owned())
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        // The node must be gone when `drop` returns. A failure cannot be reported from here.
        let _ = self.0.wait();
    }
}

/// Creates a temporary folder that the server's user can access.
fn folder(server: &str) -> Result<PathBuf> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    loop {
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("aftercommit-{server}-{}-{number}", std::process::id());
        let folder = std::env::temp_dir().join(name);
        match DirBuilder::new().mode(0o755).create(&folder) {
            Ok(()) => {
                let what = || format!("opening {} to the server's user", folder.display());
                set_permissions(&folder, Permissions::from_mode(0o755)).with_context(what)?;
                return Ok(folder);
            }
            // Left by an earlier process with the same pid, whose cleanup process was killed too.
            Err(e) if e.kind() == ErrorKind::AlreadyExists => {}
            Err(e) => return Err(e).with_context(|| format!("creating {}", folder.display())),
        }
    }
}
