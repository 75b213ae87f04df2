//! Environment variables that shorten test builds and test runs. One that the user has set takes precedence.
//!
//! They cannot be in `.cargo/config.toml`, which also applies to release builds and `cargo install`.

use std::env;
use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use rustix::fs::{StatVfsMountFlags, statvfs};
use tempfile::TempDir;

/// Optimising the C libraries costs more time than it saves. librdkafka ignores cargo's profile, and reads only CFLAGS.
/// The others also read HOST_CFLAGS: SQLite is too slow without optimisation.
/// Forced inlining takes most of the time to compile zstd and LZ4.
const C_FLAGS: [(&str, &str); 2] =
    [("CFLAGS", "-O0 -g0 -DZSTD_NO_INLINE -DLZ4_FORCE_INLINE=static"), ("HOST_CFLAGS", "-O1")];

/// What `.cargo/config.toml` sets unless the user has.
const WORKSPACE_CFLAGS: &str = "-g0";

const MEMORY: &str = "/dev/shm";
const NEEDED_BYTES: u64 = 8 << 30;

/// The variables for builds of the dev profile. Never use them for a build that is measured or installed.
pub(crate) fn for_test_builds() -> Vec<(&'static str, &'static str)> {
    unless_set(|name| env::var_os(name).is_some_and(|value| value != WORKSPACE_CFLAGS))
}

fn unless_set(is_set: impl Fn(&str) -> bool) -> Vec<(&'static str, &'static str)> {
    if C_FLAGS.iter().any(|(name, _)| is_set(name)) { Vec::new() } else { C_FLAGS.to_vec() }
}

/// The environment of one run's test processes. Dropping it removes their files from memory.
pub(crate) struct TestEnvironment {
    servers: Vec<(&'static str, String)>,
    memory: Option<TempDir>,
}

impl TestEnvironment {
    /// `servers` are the variables that locate the shared servers.
    pub(crate) fn new(servers: Vec<(&'static str, String)>) -> Self {
        Self { servers, memory: env::var_os("TMPDIR").is_none().then(folder_in_memory).flatten() }
    }

    pub(crate) fn apply(&self, command: &mut Command) {
        // Some tests build programs.
        command.envs(for_test_builds()).envs(self.servers.iter().cloned());
        command.envs(self.memory.iter().map(|folder| ("TMPDIR", folder.path())));
    }
}

/// Private servers and SQLite sync with every commit, and no test cuts power. A busy disk makes a run several times longer.
fn folder_in_memory() -> Option<TempDir> {
    let mount = statvfs(MEMORY).ok()?;
    // rustdoc runs the documentation tests from the temporary folder.
    #[cfg(target_os = "linux")]
    if mount.f_flag.contains(StatVfsMountFlags::NOEXEC) {
        return None;
    }
    if mount.f_bavail.saturating_mul(mount.f_frsize) < NEEDED_BYTES {
        return None;
    }
    let folder = TempDir::with_prefix_in("aftercommit-", MEMORY).ok()?;
    // Some servers run as another user.
    set_permissions(folder.path(), Permissions::from_mode(0o1777)).ok()?;
    Some(folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_c_flags_are_not_overridden_through_another_variable() {
        let names =
            |set: &str| Vec::from_iter(unless_set(|name| name == set).into_iter().map(|(name, _)| name));
        assert_eq!(names("OTHER"), ["CFLAGS", "HOST_CFLAGS"]);
        assert!(names("CFLAGS").is_empty());
    }
}
