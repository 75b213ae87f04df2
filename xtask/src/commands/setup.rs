use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use test_servers::programs::on_path;
use test_servers::services::Distribution;
use test_servers::{Error, Result, conda, node, python, services};

use super::cargo::{cargo, root, succeeds};

const CARGO_DENY: &str = "0.20.2";

/// Wraps apt-get, which alone would start and enable the servers on their usual ports.
const INSTALLER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/install-packages");

const NO_SETUP: &str = "`cargo test` runs the tests that need no server, without any setup.";

/// `cargo xtask setup [--ci] [--full]`
pub(crate) fn run(args: &[String]) -> Result<bool> {
    if args.iter().any(|arg| arg != "--ci" && arg != "--full") {
        return Err(Error::new("usage: cargo xtask setup [--ci] [--full]"));
    }
    let has = |option: &str| args.iter().any(|arg| arg == option);
    install_packages(has("--full"))?;
    fetch(has("--full"))?;
    if has("--ci") {
        install_tools()?;
    }
    Ok(true)
}

/// Installs what conda-forge and Debian provide, which includes all that the build needs.
pub(crate) fn install_packages(full: bool) -> Result<()> {
    if !cfg!(target_os = "linux") {
        return Err(Error::new(format!(
            "the test servers need Linux: use a Debian 12 container or VM\n{NO_SETUP}"
        )));
    }
    if Distribution::from_env()? == Distribution::CondaForge {
        [conda::SERVERS, conda::MYSQL].iter().try_for_each(|servers| servers.install(&progress)).map_err(
            |e| Error::new(format!("{e}\nTo use Debian's packages instead, set AFTERCOMMIT_SERVERS=debian.")),
        )?;
    }
    let needs = missing(full);
    if !needs.is_empty() {
        install_with_apt(&needs)?;
        if let Some(still) = missing(full).first() {
            return Err(Error::new(format!("{} was installed and is still not usable", still.what)));
        }
    }
    Ok(())
}

pub(crate) fn progress(text: &str) {
    println!("setup: {text}");
}

/// Downloads what is not available as a package, and prints the server versions.
pub(crate) fn fetch(full: bool) -> Result<()> {
    progress("installing the Python and Node packages that are missing");
    python::with_clients()?;
    python::for_package()?;
    node::modules()?;
    services::in_parallel(services::ALL, |service| {
        service.finish_install(&|progress| println!("setup: {}: {progress}", service.name()))
    })?;
    for service in services::for_tier(full) {
        println!("setup: {} {}", service.name(), service.version()?);
    }
    Ok(())
}

/// Runs [`fetch`] beside `work`. On a new machine, the downloads take minutes, mostly waiting for the network.
pub(crate) fn fetch_during<T>(full: bool, work: impl FnOnce() -> T) -> (T, Result<()>) {
    let downloads = std::thread::spawn(move || fetch(full));
    let result = work();
    let panicked = |_| Err(Error::new("the thread that downloads the servers panicked"));
    (result, downloads.join().unwrap_or_else(panicked))
}

#[derive(Clone, Copy)]
struct Need {
    what: &'static str,
    packages: &'static [&'static str],
    is_there: bool,
}

/// The requirements that are not installed.
fn missing(full: bool) -> Vec<Need> {
    let need = |what, packages, is_there| Need { what, packages, is_there };
    let tools = ["make", "pkg-config", "c++"].iter().all(|program| on_path(program));
    let headers = Command::new("pkg-config").args(["--exists", "openssl", "zlib"]).status();
    let tools = [
        need("C compiler", &["gcc", "libc6-dev"], on_path("cc")),
        need(
            "make, pkg-config, a C++ compiler, OpenSSL and zlib headers",
            &["make", "pkg-config", "g++", "libssl-dev", "zlib1g-dev"],
            tools && headers.is_ok_and(|status| status.success()),
        ),
        need("protoc", &["protobuf-compiler"], on_path("protoc")),
        need("Prometheus and promtool", &["prometheus"], on_path("prometheus") && on_path("promtool")),
        need("Node.js and npm", &["nodejs", "npm"], on_path("node") && on_path("npm")),
        need("PgBouncer", &["pgbouncer"], services::postgres::Pooler::is_installed()),
    ];
    let browser = full.then(|| {
        need("Chromium and ChromeDriver", &["chromium-driver"], test_servers::browser::is_installed())
    });
    let servers = services::for_tier(full).into_iter().map(|s| Need {
        what: s.name(),
        packages: s.packages(),
        is_there: s.is_installed(),
    });
    tools.into_iter().chain(browser).chain(servers).filter(|need| !need.is_there).collect()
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
             sudo '{INSTALLER}' {}\n{NO_SETUP}",
            packages(needs).join(" ")
        );
    }
    let list: String =
        needs.iter().map(|need| format!("  {} (Debian: {})\n", need.what, need.packages.join(" "))).collect();
    format!(
        "cannot install system packages without apt-get. Install the equivalents of these Debian packages, then \
         repeat the command:\n{list}\
         The tests start their own servers, so leave the services of these packages stopped and disabled.\n\
         With micromamba on PATH, setup installs RabbitMQ, PostgreSQL and MySQL itself.\n{NO_SETUP}"
    )
}

fn install_with_apt(needs: &[Need]) -> Result<()> {
    let has_apt = on_path("apt-get");
    if !has_apt || !rustix::process::geteuid().is_root() {
        return Err(Error::new(instructions(needs, has_apt)));
    }
    let packages = packages(needs);
    println!("setup: installing {} with apt-get", packages.join(" "));
    let is_installed = succeeds(Command::new(INSTALLER).args(&packages).stdin(Stdio::null()))?;
    if is_installed {
        Ok(())
    } else {
        Err(Error::new(format!("failed to install {}; see the output above", packages.join(" "))))
    }
}

pub(crate) fn install_tools() -> Result<()> {
    if conda::TOOLS.is_available() { conda::TOOLS.install(&progress) } else { install_cargo_deny() }
}

/// A tool from conda-forge if setup installed it, else from `PATH`.
pub(crate) fn tool(name: &str, args: &[&str]) -> Command {
    let installed = conda::TOOLS.prefix().ok().map(|prefix| prefix.join("bin").join(name));
    let program = installed.filter(|program| program.exists()).unwrap_or_else(|| name.into());
    let mut command = Command::new(program);
    command.args(args).current_dir(root());
    command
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
    if succeeds(&mut install)? { Ok(()) } else { Err(Error::new("cargo-deny could not be installed")) }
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
        let command = "/xtask/install-packages' maven openjdk-17-jdk-headless protobuf-compiler\n";
        assert!(text.contains(command) && !text.contains("apt-get"), "{text}");
    }

    /// A system with one enabled service and a policy that allows all, and an apt-get that acts as Debian's packages do.
    const SYSTEM: &str = r#"
        mkdir -p usr/sbin etc/rc2.d etc/systemd/system/multi-user.target.wants
        echo 'exit 0' >usr/sbin/policy-rc.d
        enable_service() { ln -s unit etc/systemd/system/multi-user.target.wants/$1; ln -s script etc/rc2.d/S01$1; }
        apt-get() {
            [ $1 = install ] || return 0
            enable_service ${!#}
            if sh usr/sbin/policy-rc.d; then echo started; fi
            return $STATUS
        }
        export -f enable_service apt-get
        enable_service old
        DPKG_ROOT=$PWD "$0" new
        echo $? $(find . ! -type d -printf '%f\n' | LC_ALL=C sort) $(cat usr/sbin/policy-rc.d)
    "#;

    #[test]
    fn installation_starts_and_enables_no_service_even_if_it_fails() {
        for status in ["0", "100"] {
            let root = tempfile::tempdir().unwrap();
            let mut shell = Command::new("bash");
            shell.args(["-c", SYSTEM, INSTALLER]).env("STATUS", status).current_dir(root.path());
            let output = shell.output().unwrap();
            let expected = format!("{status} K01new S01old old policy-rc.d exit 0\n");
            assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{output:?}");
        }
    }

    #[test]
    fn without_apt_the_instructions_list_each_requirement() {
        let text = instructions(&NEEDS, false);
        assert!(text.contains("  protoc (Debian: protobuf-compiler)\n"), "{text}");
        assert!(text.contains("  kafka (Debian: openjdk-17-jdk-headless maven)\n"), "{text}");
        assert!(text.contains("micromamba") && !text.contains("sudo"), "{text}");
    }
}
