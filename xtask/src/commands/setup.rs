use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use xtask::programs::on_path;
use xtask::services::Distribution;
use xtask::{Error, Result, conda, python, services};

use super::cargo::{cargo, could_not_start, succeeds};

const CARGO_DENY: &str = "0.20.2";

const NO_SETUP: &str = "`cargo test` runs the tests that need no server, without any setup.";

/// `cargo xtask setup [--ci]`
pub(crate) fn run(args: &[String]) -> Result<bool> {
    let ci = match args {
        [] => false,
        [ci] if ci == "--ci" => true,
        _ => return Err(Error::new("usage: cargo xtask setup [--ci]")),
    };
    if !cfg!(target_os = "linux") {
        return Err(Error::new(format!(
            "the test servers need Linux: use a Debian 12 container or VM\n{NO_SETUP}"
        )));
    }
    if Distribution::from_env()? == Distribution::CondaForge {
        conda::SERVERS.install(&progress).map_err(|e| {
            Error::new(format!("{e}\nTo use Debian's packages instead, set AFTERCOMMIT_SERVERS=debian."))
        })?;
    }
    let needs = missing();
    if !needs.is_empty() {
        install_packages(&needs)?;
        if let Some(still) = missing().first() {
            return Err(Error::new(format!("{} was installed and is still not usable", still.what)));
        }
    }
    fetch()?;
    if ci {
        install_tools()?;
    }
    for service in services::ALL {
        println!("setup: {} {}", service.name(), service.version()?);
    }
    Ok(true)
}

fn progress(text: &str) {
    println!("setup: {text}");
}

/// Downloads what is not available as a package.
fn fetch() -> Result<()> {
    python::fetch_pulsar_client(&progress)?;
    services::in_parallel(services::ALL, |service| {
        service.complete(&|progress| println!("setup: {}: {progress}", service.name()))
    })
}

#[derive(Clone, Copy)]
struct Need {
    what: &'static str,
    packages: &'static [&'static str],
    is_there: bool,
}

/// The requirements that are not installed.
fn missing() -> Vec<Need> {
    let need = |what, packages, is_there| Need { what, packages, is_there };
    let tools = ["make", "pkg-config", "c++"].iter().all(|program| on_path(program));
    let headers = Command::new("pkg-config").args(["--exists", "openssl", "zlib"]).status();
    let ours = [
        need("C compiler", &["gcc", "libc6-dev"], on_path("cc")),
        need(
            "make, pkg-config, a C++ compiler, OpenSSL and zlib headers",
            &["make", "pkg-config", "g++", "libssl-dev", "zlib1g-dev"],
            tools && headers.is_ok_and(|status| status.success()),
        ),
        need("protoc", &["protobuf-compiler"], on_path("protoc")),
        need("Prometheus and promtool", &["prometheus"], on_path("prometheus") && on_path("promtool")),
        need("PgBouncer", &["pgbouncer"], services::postgres::Pooler::is_installed()),
        need("python3 with pika", &["python3", "python3-pika"], python::with_pika().is_ok()),
        need(
            "python3 with confluent_kafka",
            &["python3", "python3-confluent-kafka"],
            python::with_confluent_kafka().is_ok(),
        ),
        need(
            "python3 with pip",
            &["python3", "python3-pip"],
            python::with_pulsar_client().is_ok() || python::has_pip(),
        ),
    ];
    let servers = services::ALL.iter().map(|s| Need {
        what: s.name(),
        packages: s.packages(),
        is_there: s.is_installed(),
    });
    ours.into_iter().chain(servers).filter(|need| !need.is_there).collect()
}

fn packages(needs: &[Need]) -> Vec<&'static str> {
    let unique: BTreeSet<_> = needs.iter().flat_map(|need| need.packages).copied().collect();
    unique.into_iter().collect()
}

/// What the user must do where setup cannot install system packages.
fn instructions(needs: &[Need], has_apt: bool) -> String {
    if has_apt {
        return format!(
            "cannot install system packages without root. Run this, then repeat the command:\n  \
             sudo apt-get update && sudo apt-get install -y --no-install-recommends {}\n{NO_SETUP}",
            packages(needs).join(" ")
        );
    }
    let list: String =
        needs.iter().map(|need| format!("  {} (Debian: {})\n", need.what, need.packages.join(" "))).collect();
    format!(
        "cannot install system packages without apt-get. Install the equivalents of these Debian packages, then \
         repeat the command:\n{list}\
         With micromamba on PATH, setup installs RabbitMQ and PostgreSQL itself.\n\
         For Python, run `pip install pika confluent-kafka` in a virtual environment and set AFTERCOMMIT_PYTHON to \
         its interpreter.\n{NO_SETUP}"
    )
}

fn install_packages(needs: &[Need]) -> Result<()> {
    let has_apt = on_path("apt-get");
    if !has_apt || !is_root() {
        return Err(Error::new(instructions(needs, has_apt)));
    }
    let packages = packages(needs);
    println!("setup: installing {} with apt-get", packages.join(" "));
    let _policy = NoAutostart::impose()?;
    apt_get(&["update", "-q"])?;
    let mut args = vec!["install", "-q", "-y", "--no-install-recommends", "-o", "Dpkg::Use-Pty=0"];
    args.extend(&packages);
    apt_get(&args)
}

fn apt_get(args: &[&str]) -> Result<()> {
    let mut command = Command::new("apt-get");
    command.args(args).env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null());
    if succeeds(&mut command)? {
        Ok(())
    } else {
        Err(Error::new(format!("apt-get {} failed", args.join(" "))))
    }
}

/// While it lives, Debian's packages start no service: the servers' packages would start one on its usual port.
/// A policy that the machine has already stays in force, and services that run are left alone.
struct NoAutostart(Option<PathBuf>);

const POLICY: &str = "#!/bin/sh\n# Written by cargo xtask setup for the time of an installation.\nexit 101\n";

impl NoAutostart {
    fn impose() -> Result<Self> {
        let file = PathBuf::from("/usr/sbin/policy-rc.d");
        let left_by_us = fs::read_to_string(&file).is_ok_and(|text| text == POLICY);
        if file.exists() && !left_by_us {
            return Ok(Self(None));
        }
        fs::write(&file, POLICY)
            .and_then(|()| fs::set_permissions(&file, fs::Permissions::from_mode(0o755)))
            .map_err(|e| Error::new(format!("writing {}: {e}", file.display())))?;
        Ok(Self(Some(file)))
    }
}

impl Drop for NoAutostart {
    fn drop(&mut self) {
        if let Some(file) = &self.0
            && let Err(e) = fs::remove_file(file)
        {
            eprintln!(
                "warning: failed to remove {}, which keeps packages from starting services: {e}",
                file.display()
            );
        }
    }
}

fn install_tools() -> Result<()> {
    if conda::TOOLS.is_available() { conda::TOOLS.install(&progress) } else { install_cargo_deny() }
}

/// Without optimisation, which makes it minutes faster to build and costs its runs a second.
fn install_cargo_deny() -> Result<()> {
    let version = cargo(&["deny", "--version"]).stderr(Stdio::null()).output();
    let known = version.map(|out| String::from_utf8_lossy(&out.stdout).trim().to_owned()).unwrap_or_default();
    if known.ends_with(&format!(" {CARGO_DENY}")) {
        println!("setup: {known} is installed");
        return Ok(());
    }
    println!("setup: cargo install cargo-deny --version {CARGO_DENY}");
    let mut install = cargo(&["install", "cargo-deny", "--version", CARGO_DENY, "--locked", "--debug"]);
    install.env("CARGO_PROFILE_DEV_DEBUG", "0");
    let done = install.status().map_err(|e| could_not_start(&install, &e))?.success();
    if done { Ok(()) } else { Err(Error::new("cargo-deny could not be installed")) }
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEEDS: [Need; 2] = [
        Need { what: "protoc", packages: &["protobuf-compiler"], is_there: false },
        Need { what: "kafka", packages: &["openjdk-17-jdk-headless", "maven"], is_there: false },
    ];

    #[test]
    fn without_root_the_instructions_are_one_command() {
        let text = instructions(&NEEDS, true);
        let command = "sudo apt-get install -y --no-install-recommends maven openjdk-17-jdk-headless protobuf-compiler\n";
        assert!(text.contains(command), "{text}");
    }

    #[test]
    fn without_apt_the_instructions_list_each_requirement() {
        let text = instructions(&NEEDS, false);
        assert!(text.contains("  protoc (Debian: protobuf-compiler)\n"), "{text}");
        assert!(text.contains("  kafka (Debian: openjdk-17-jdk-headless maven)\n"), "{text}");
        assert!(text.contains("micromamba") && !text.contains("sudo"), "{text}");
    }
}
