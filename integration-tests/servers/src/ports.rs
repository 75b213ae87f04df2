//! Reserves ports for private nodes, and finds the process that holds a port.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use crate::error::{Context, Error, Result};

/// Below the kernel's ephemeral range. An outgoing connection could take an ephemeral port while its server restarts,
/// and a reconnecting client could even connect to itself.
const PRIVATE: std::ops::Range<u16> = 26_000..32_000;

/// A port on 127.0.0.1 that is reserved, across test processes, until this is dropped.
#[derive(Debug)]
pub struct Reserved {
    port: u16,
    _lock: File,
}

impl Reserved {
    /// The port.
    #[must_use]
    pub const fn get(&self) -> u16 {
        self.port
    }
}

/// Reserves a free port for a server that a test starts and stops.
///
/// # Errors
///
/// If no port is free, or the reservation folder is not writable.
pub fn reserve() -> Result<Reserved> {
    let folder = reservations()?;
    let size = PRIVATE.end - PRIVATE.start;
    // Each process starts at a different port, to find a free one sooner.
    let first = u16::try_from(std::process::id() % u32::from(size)).unwrap_or(0).wrapping_mul(7) % size;
    for step in 0..size {
        let port = PRIVATE.start + (first + step) % size;
        if let Some(reserved) = try_reserve(port, &folder)? {
            return Ok(reserved);
        }
    }
    Err(Error::new(format!("no free port between {} and {}", PRIVATE.start, PRIVATE.end)))
}

fn try_reserve(port: u16, folder: &std::path::Path) -> Result<Option<Reserved>> {
    let file = folder.join(port.to_string());
    let lock = File::create(&file).with_context(|| format!("creating {}", file.display()))?;
    if lock.try_lock().is_err() || !is_free(port) {
        return Ok(None);
    }
    Ok(Some(Reserved { port, _lock: lock }))
}

fn reservations() -> Result<PathBuf> {
    let uid = rustix::process::geteuid().as_raw();
    // Independent of `TMPDIR`, because all processes share the ports.
    let folder = PathBuf::from(format!("/var/tmp/aftercommit-ports-{uid}"));
    fs::create_dir_all(&folder).with_context(|| format!("creating {}", folder.display()))?;
    Ok(folder)
}

pub(crate) fn is_free(port: u16) -> bool {
    TcpListener::bind(SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)).is_ok()
}

/// Between fork and exec, a child process holds copies of all our sockets, including the one that just tested a port.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// Fails if the port is in use, naming its purpose and the process that holds it.
pub(crate) fn must_be_free(port: u16, purpose: &str) -> Result<()> {
    let end = Instant::now() + RELEASE_TIMEOUT;
    while !is_free(port) {
        if Instant::now() >= end {
            return Err(taken(port, purpose));
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

fn taken(port: u16, purpose: &str) -> Error {
    let holder = holder(port).unwrap_or_else(|| "an unknown process".to_owned());
    Error::new(format!(
        "port {port} ({purpose}) is taken by {holder}; free it or choose other ports with AFTERCOMMIT_PORT_BASE"
    ))
}

/// The process that listens on the port, as `pid N (command line)`.
fn holder(port: u16) -> Option<String> {
    let inode = ["/proc/net/tcp", "/proc/net/tcp6"]
        .iter()
        .filter_map(|table| fs::read_to_string(table).ok())
        .find_map(|table| socket_inode(&table, port))?;
    let socket = format!("socket:[{inode}]");
    let pid = fs::read_dir("/proc")
        .ok()?
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<u32>().ok())
        .find(|pid| holds(*pid, &socket))?;
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let line = String::from_utf8_lossy(&line).replace('\0', " ");
    let shown: String = line.trim().chars().take(120).collect();
    Some(format!("pid {pid} ({shown})"))
}

fn holds(pid: u32, socket: &str) -> bool {
    let Ok(handles) = fs::read_dir(format!("/proc/{pid}/fd")) else {
        return false;
    };
    handles.filter_map(|h| fs::read_link(h.ok()?.path()).ok()).any(|to| to.as_os_str() == socket)
}

/// Finds the inode of the socket bound to `port` in the kernel's table, a listening one first.
fn socket_inode(table: &str, port: u16) -> Option<String> {
    const LISTEN: &str = "0A";
    let bound: Vec<_> = table
        .lines()
        .skip(1)
        .map(|line| line.split_whitespace().collect::<Vec<_>>())
        .filter(|f| f.get(1).is_some_and(|local| local.ends_with(&format!(":{port:04X}"))))
        .collect();
    let listening = bound.iter().find(|f| f.get(3) == Some(&LISTEN));
    listening.or(bound.first()).and_then(|f| f.get(9)).map(|&inode| inode.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_reservations_never_share_a_port() {
        let (a, b) = (reserve().unwrap(), reserve().unwrap());
        assert_ne!(a.get(), b.get());
    }

    #[test]
    fn taken_port_error_names_the_process() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let text = must_be_free(port, "AMQP").unwrap_err().to_string();
        assert!(text.contains(&format!("port {port} (AMQP)")), "{text}");
        assert!(text.contains(&format!("pid {}", std::process::id())), "{text}");
        drop(listener);
        must_be_free(port, "AMQP").unwrap();
    }

    #[test]
    fn must_be_free_waits_for_a_briefly_held_port() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let holder = thread::spawn(move || {
            thread::sleep(Duration::from_millis(100));
            drop(listener);
        });
        must_be_free(port, "AMQP").unwrap();
        holder.join().unwrap();
    }

    #[test]
    fn socket_lookup_prefers_the_listening_socket() {
        let table = "header\n\
            0: 0100007F:D898 0100007F:9C40 01 0:0 00:0 0 0 0 11 1\n\
            1: 0100007F:D898 00000000:0000 0A 0:0 00:0 0 0 0 22 1\n";
        assert_eq!(socket_inode(table, 0xD898).as_deref(), Some("22"));
        assert_eq!(socket_inode(table, 80), None);
    }
}
