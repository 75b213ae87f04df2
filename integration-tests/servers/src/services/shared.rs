//! The shared servers: up, down, status.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::thread;
use std::time::Instant;

use super::{Server, ServerSet, kafka, mysql, postgres, pulsar, rabbitmq, rocketmq};
use crate::error::{Error, Result};
use crate::wait::Progress;

/// A server that `cargo xtask services` can install and start.
pub trait Service: Sync {
    /// The name on the command line and of the folder.
    fn name(&self) -> &'static str;
    /// The Debian packages that provide it.
    fn packages(&self) -> &'static [&'static str];
    /// Whether only the full tier needs it.
    fn is_optional(&self) -> bool {
        false
    }
    /// Whether the quick tier's tests use the shared server. If they use only private nodes, it is not started: the idle
    /// JVMs would take a tenth of that tier's CPU time.
    fn is_shared_in_quick_tier(&self) -> bool {
        true
    }
    /// Whether the programs from those packages are available.
    fn is_installed(&self) -> bool;
    /// The installed version. Fails if it is not installed.
    fn version(&self) -> Result<String>;
    /// Installs what the packages do not provide, unless it is already installed.
    fn finish_install(&self, _progress: Progress<'_>) -> Result<()> {
        Ok(())
    }
    /// The shared server's configuration.
    fn server(&self, server_set: &ServerSet) -> Box<dyn Server>;
    /// The environment variables that locate it. If the user sets the first one, that external server is used instead.
    fn variables(&self, server_set: &ServerSet) -> Vec<(&'static str, String)>;
}

/// All shared servers.
pub const ALL: &[&dyn Service] = &[
    &postgres::Shared,
    &mysql::Flavor::MySql,
    &mysql::Flavor::MariaDb,
    &rabbitmq::Shared,
    &kafka::Shared,
    &pulsar::Shared,
    &rocketmq::Shared,
];

/// The services that the quick tier needs, or the full one.
#[must_use]
pub fn for_tier(full: bool) -> Vec<&'static dyn Service> {
    ALL.iter().copied().filter(|service| full || !service.is_optional()).collect()
}

/// The services with these names. Without names, all but the optional ones that are not installed. Fails on an
/// unknown name.
pub fn named(names: &[String]) -> Result<Vec<&'static dyn Service>> {
    if names.is_empty() {
        return Ok(ALL.iter().copied().filter(|s| !s.is_optional() || s.is_installed()).collect());
    }
    names.iter().map(|name| one(name)).collect()
}

fn one(name: &str) -> Result<&'static dyn Service> {
    let known = || ALL.iter().map(|s| s.name()).collect::<Vec<_>>().join(", ");
    ALL.iter()
        .find(|s| s.name() == name)
        .copied()
        .ok_or_else(|| Error::new(format!("unknown service {name}; expected one of {}", known())))
}

/// Starts the services and waits until they are ready, printing progress. If one fails, the others still start.
pub fn up(server_set: &ServerSet, services: &[&dyn Service]) -> Result<()> {
    let _lock = server_set.lock()?;
    in_parallel(services, |service| {
        let name = service.name();
        let server = service.server(server_set);
        if let Some(process) = server.process().filter(|_| server.probe().is_ok()) {
            println!("{name}: already running (pid {})", process.pid());
            return Ok(());
        }
        if stop(service, &server_set.other_distribution())? {
            println!("{name}: stopped the server that was started with another AFTERCOMMIT_SERVERS");
        }
        println!(
            "{name}: starting version {} in {}",
            service.version()?,
            server_set.folder().join(name).display()
        );
        let start = Instant::now();
        server.start(&|progress| println!("{name}: {progress}"))?;
        println!("{name}: ready after {:.1} s", start.elapsed().as_secs_f64());
        Ok(())
    })
}

/// Runs `work` once for each distinct service, each on its own thread, and reports all failures together.
pub fn in_parallel(
    services: &[&dyn Service],
    work: impl Fn(&dyn Service) -> Result<()> + Sync,
) -> Result<()> {
    // A service named twice on the command line must not start twice in one data directory.
    let distinct: BTreeMap<_, _> = services.iter().map(|service| (service.name(), *service)).collect();
    let errors: Vec<_> = thread::scope(|scope| {
        let threads: Vec<_> = distinct.values().map(|service| scope.spawn(|| work(*service))).collect();
        let results = threads.into_iter().map(|thread| thread.join().unwrap_or_else(|e| resume_unwind(e)));
        results.filter_map(Result::err).map(|e| e.to_string()).collect()
    });
    if errors.is_empty() { Ok(()) } else { Err(Error::new(errors.join("\n"))) }
}

/// Stops the services in reverse order.
pub fn down(server_set: &ServerSet, services: &[&dyn Service]) -> Result<()> {
    let _lock = server_set.lock()?;
    for service in services.iter().rev() {
        let ran = stop(*service, server_set)? | stop(*service, &server_set.other_distribution())?;
        let was = if ran { "stopped" } else { "was not running" };
        println!("{}: {was}", service.name());
    }
    Ok(())
}

/// Returns whether the server was running.
fn stop(service: &dyn Service, server_set: &ServerSet) -> Result<bool> {
    let server = service.server(server_set);
    let ran = server.process().is_some();
    server.stop()?;
    Ok(ran)
}

/// Prints the state of each service, and returns whether all are ready.
#[must_use]
pub fn status(server_set: &ServerSet, services: &[&dyn Service]) -> bool {
    println!("ports from {}, folder {}", server_set.base(), server_set.folder().display());
    let mut all = true;
    for service in services {
        let server = service.server(server_set);
        let state = server.process().map(|process| (process.pid(), server.probe()));
        all &= matches!(state, Some((_, Ok(()))));
        let text = match state {
            Some((pid, Ok(()))) => format!("ready (pid {pid})"),
            Some((pid, Err(why))) => format!("running (pid {pid}), not ready: {why}"),
            None => "stopped".to_owned(),
        };
        println!("{:10} {text}", service.name());
        for (name, value) in service.variables(server_set) {
            println!("{:10} {name}={value}", "");
        }
    }
    all
}

/// The services' variables as passed to tests. Values already in the environment take precedence.
#[must_use]
pub fn variables(server_set: &ServerSet, services: &[&dyn Service]) -> Vec<(&'static str, String)> {
    let resolve = |(name, default): (&'static str, String)| (name, std::env::var(name).unwrap_or(default));
    services.iter().flat_map(|s| s.variables(server_set)).map(resolve).collect()
}

/// The value of an environment variable, or else its default for the shared servers.
pub(super) fn variable(name: &str, default: impl FnOnce(&ServerSet) -> String) -> Result<String> {
    std::env::var(name).or_else(|_| Ok(default(&ServerSet::from_env()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_full_tier_needs_mariadb() {
        let has = |full, name| for_tier(full).iter().any(|service| service.name() == name);
        assert_eq!([has(false, "mysql"), has(false, "mariadb"), has(true, "mariadb")], [true, false, true]);
    }

    #[test]
    fn each_service_runs_once_and_every_failure_is_reported() {
        let services = named(&["kafka", "postgres", "pulsar", "kafka"].map(str::to_owned)).unwrap();
        let result = in_parallel(&services, |service| match service.name() {
            "postgres" => Ok(()),
            name => Err(Error::new(format!("{name} failed"))),
        });
        assert_eq!(result.unwrap_err().to_string(), "kafka failed\npulsar failed");
    }
}
