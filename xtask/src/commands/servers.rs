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

/// Starts a tier's servers that the environment does not name, and returns the variables that locate all of them.
pub(crate) fn start(full: bool) -> Result<Vec<(&'static str, String)>> {
    let place = Place::from_env()?;
    let needed = services::for_tier(full);
    let ours: Vec<_> = needed.iter().copied().filter(|service| !is_given(*service, &place)).collect();
    services::up(&place, &ours)?;
    Ok(services::variables(&place, &needed))
}

/// Starts a tier's servers for one command.
pub(crate) fn provide(command: &mut Command, full: bool) -> Result<()> {
    command.envs(start(full)?);
    Ok(())
}
