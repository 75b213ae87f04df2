use std::process::Command;

use test_servers::services::{self, ServerSet, Service};
use test_servers::{Error, Result};

/// `cargo xtask services up|down|status [NAME...]`
pub(crate) fn run(args: &[String]) -> Result<bool> {
    let usage = || Error::new("usage: cargo xtask services up|down|status [NAME...]");
    let (action, names) = args.split_first().ok_or_else(usage)?;
    let server_set = ServerSet::from_env()?;
    let chosen = services::named(names)?;
    match action.as_str() {
        "up" => services::up(&server_set, &chosen).map(|()| true),
        "down" => services::down(&server_set, &chosen).map(|()| true),
        "status" => Ok(services::status(&server_set, &chosen)),
        _ => Err(usage()),
    }
}

fn is_given(service: &dyn Service, server_set: &ServerSet) -> bool {
    let first = service.variables(server_set).into_iter().next();
    let given = first.filter(|(name, _)| std::env::var_os(name).is_some());
    if let Some((name, _)) = given {
        println!("{}: not started, {name} is set", service.name());
        return true;
    }
    false
}

/// Starts the shared servers that a tier's tests use, and returns the variables that locate them.
pub(crate) fn start(full: bool) -> Result<Vec<(&'static str, String)>> {
    let mut needed = services::for_tier(full);
    needed.retain(|service| full || service.is_shared_in_quick_tier());
    start_unless_given(&needed)
}

/// Like [`start`], for the servers with these names.
pub(crate) fn start_named(names: &[String]) -> Result<Vec<(&'static str, String)>> {
    if names.is_empty() { Ok(Vec::new()) } else { start_unless_given(&services::named(names)?) }
}

/// Starts every server that the quick tier installs, for one command.
pub(crate) fn provide(command: &mut Command) -> Result<()> {
    command.envs(start_unless_given(&services::for_tier(false))?);
    Ok(())
}

fn start_unless_given(needed: &[&'static dyn Service]) -> Result<Vec<(&'static str, String)>> {
    let server_set = ServerSet::from_env()?;
    let managed: Vec<_> = needed.iter().copied().filter(|service| !is_given(*service, &server_set)).collect();
    services::up(&server_set, &managed)?;
    Ok(services::variables(&server_set, needed))
}
