use std::process::Command;

use xtask::services::{self, Place, Service};
use xtask::{Error, Result};

/// `cargo xtask services up|down|status [NAME...]`
pub(crate) fn run(args: &[String]) -> Result<bool> {
    let usage = || Error::new("usage: cargo xtask services up|down|status [NAME...]");
    let (action, names) = args.split_first().ok_or_else(usage)?;
    let place = Place::from_env()?;
    let chosen = services::named(names)?;
    match action.as_str() {
        "up" => services::up(&place, &chosen).map(|()| true),
        "down" => services::down(&place, &chosen).map(|()| true),
        "status" => Ok(services::status(&place, &chosen)),
        _ => Err(usage()),
    }
}

fn is_given(service: &dyn Service, place: &Place) -> bool {
    let first = service.variables(place).into_iter().next();
    let given = first.filter(|(name, _)| std::env::var_os(name).is_some());
    if let Some((name, _)) = given {
        println!("{}: not started, {name} is set", service.name());
        return true;
    }
    false
}

/// The quick tier tests these brokers on private nodes. Their idle JVMs would take a tenth of its CPU time.
const UNUSED_IN_QUICK_TIER: [&str; 3] = ["kafka", "pulsar", "rocketmq"];

/// Starts the shared servers that a tier's tests use, and returns the variables that locate them.
pub(crate) fn start(full: bool) -> Result<Vec<(&'static str, String)>> {
    let mut needed = services::for_tier(full);
    needed.retain(|service| full || !UNUSED_IN_QUICK_TIER.contains(&service.name()));
    start_unless_given(&needed)
}

/// Starts every server that a tier installs, for one command.
pub(crate) fn provide(command: &mut Command, full: bool) -> Result<()> {
    command.envs(start_unless_given(&services::for_tier(full))?);
    Ok(())
}

fn start_unless_given(needed: &[&'static dyn Service]) -> Result<Vec<(&'static str, String)>> {
    let place = Place::from_env()?;
    let ours: Vec<_> = needed.iter().copied().filter(|service| !is_given(*service, &place)).collect();
    services::up(&place, &ours)?;
    Ok(services::variables(&place, needed))
}
