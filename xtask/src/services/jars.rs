//! Servers that are no Debian packages but jars: fetched by Maven once, and kept between runs.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use crate::error::{Doing, Error, Result};
use crate::process::{detached, spawn, tail};
use crate::programs::{build, lock, on_path, programs};
use crate::wait::{self, Say};

/// In the folder of the jars the marker of what was fetched.
const MARKER: &str = "pom.xml";
const ARCHIVE: &str = "classes.jsa";
const GOAL: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies";
const FETCHED_WITHIN: Duration = Duration::from_secs(900);

/// The jars of one product.
#[derive(Debug)]
pub(crate) struct Jars {
    /// As people write it.
    pub(crate) title: &'static str,
    /// Of the folder.
    pub(crate) name: &'static str,
    /// What Maven fetches.
    pub(crate) pom: &'static str,
}

impl Jars {
    pub(crate) fn home(&self) -> Result<PathBuf> {
        programs().map(|folder| folder.join(self.name))
    }

    fn is_complete(&self, home: &Path) -> bool {
        fs::read_to_string(home.join(MARKER)).is_ok_and(|fetched| fetched == self.pom)
    }

    /// What the Debian packages bring. Maven is not asked for once it has done its work.
    pub(crate) fn has_packages(&self) -> bool {
        on_path("java") && (self.home().is_ok_and(|home| self.is_complete(&home)) || on_path("mvn"))
    }

    pub(crate) fn installed(&self) -> Result<PathBuf> {
        let home = self.home()?;
        if self.is_complete(&home) && self.has_packages() {
            return Ok(home);
        }
        Err(Error::new(format!("{} is not installed: run `cargo xtask setup`", self.title)))
    }

    /// A `java` command line's beginning: the options, then all jars as class path.
    pub(crate) fn java(&self, options: &[String], command: Command) -> Result<Command> {
        let home = self.installed()?;
        Ok(with_classes(options, command, &home, &home.join("libs/*")))
    }

    /// Lets a JVM that runs `java` with the option it gets, to an orderly end, leave an archive of the classes it
    /// loaded; all JVMs of ours start in half the time with it. Does nothing when there is one.
    pub(crate) fn archive(&self, say: Say<'_>, run: impl FnOnce(String) -> Result<()>) -> Result<()> {
        let home = self.installed()?;
        if home.join(ARCHIVE).exists() {
            return Ok(());
        }
        say("starting it once to make its next starts quicker");
        let unfinished = home.join(format!("{ARCHIVE}.{}", std::process::id()));
        run(format!("-XX:ArchiveClassesAtExit={}", unfinished.display()))?;
        match fs::rename(&unfinished, home.join(ARCHIVE)) {
            Err(e) if e.kind() == ErrorKind::NotFound => say("this Java leaves no archive of classes"),
            other => other.doing(|| format!("renaming {}", unfinished.display()))?,
        }
        Ok(())
    }

    /// Fetches the jars unless the very same are there.
    pub(crate) fn fetch(&self, say: Say<'_>) -> Result<()> {
        let home = self.home()?;
        if self.is_complete(&home) {
            return Ok(());
        }
        let _lock = lock()?;
        // Somebody else may have been at it meanwhile.
        if self.is_complete(&home) {
            return Ok(());
        }
        build(&home, |unfinished| self.run_maven(unfinished, say))
    }

    fn run_maven(&self, folder: &Path, say: Say<'_>) -> Result<()> {
        let log = programs()?.join(format!("{}-maven.log", self.name));
        let pom = folder.join(MARKER);
        fs::write(&pom, self.pom).doing(|| format!("writing {}", pom.display()))?;
        say(&format!("fetching the jars with Maven (log: {})", log.display()));
        let mut mvn = detached("mvn", None);
        if std::env::var_os("MAVEN_OPTS").is_none() {
            mvn.env("MAVEN_OPTS", short_lived("-Xmx1g").join(" "));
        }
        // Without the strictness a jar that is not what its checksum says is a warning.
        mvn.args(["--batch-mode", "--strict-checksums", GOAL, "-DincludeScope=runtime"]);
        mvn.arg("--file").arg(&pom).arg(format!("-DoutputDirectory={}", folder.join("libs").display()));
        let maven = spawn(mvn, &log)?;
        let ended = wait::until("Maven to fetch the jars", FETCHED_WITHIN, say, || Ok(!maven.is_alive()))
            .or_else(|e| {
                maven.end_or_kill(Signal::TERM, Duration::from_secs(10))?;
                Err(e)
            });
        let jars = folder.join("libs");
        // Of a detached process only the end is known: what it printed and left tells how that was.
        let succeeded = fs::read_to_string(&log).is_ok_and(|text| text.contains("BUILD SUCCESS"));
        match ended {
            Ok(()) if succeeded && jars.is_dir() => Ok(()),
            Ok(()) => Err(Error::new(format!("Maven did not fetch {}\n{}", self.title, tail(&log)))),
            Err(e) => Err(Error::new(format!("{e}\n{}", tail(&log)))),
        }
    }
}

/// Options of a JVM that lives for seconds or minutes: a quick start counts more than a quick code.
pub(crate) fn short_lived(heap: &str) -> Vec<String> {
    ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", heap].map(str::to_owned).to_vec()
}

pub(crate) fn with_classes(options: &[String], mut java: Command, home: &Path, classes: &Path) -> Command {
    // Without perf data, which would land in /tmp and stay there after a kill.
    java.args(["-XX:-UsePerfData", "-Djava.net.preferIPv4Stack=true"]).args(options);
    let archive = home.join(ARCHIVE);
    if archive.exists() {
        java.arg(format!("-XX:SharedArchiveFile={}", archive.display()));
        // That the archive is of another Java is no failure, and nothing to print among answers.
        java.args(["-Xlog:disable", "-Xlog:all=warning:stderr"]);
    }
    java.arg("-cp").arg(classes);
    java
}
