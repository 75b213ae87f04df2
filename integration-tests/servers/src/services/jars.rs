//! Servers that are distributed as jars. Maven downloads them once, and they are kept between runs.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use crate::error::{Context, Error, Result};
use crate::files::{create_folder, remove, write};
use crate::process::{detached, run, spawn, tail};
use crate::programs::{build, build_once, lock, on_path, programs};
use crate::wait::{self, Progress};

/// Records which jars the folder contains.
const MARKER: &str = "pom.xml";
const ARCHIVE: &str = "classes.jsa";
const GOAL: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies";
const FETCH_TIMEOUT: Duration = Duration::from_secs(900);

/// The jars of one server.
#[derive(Debug)]
pub(crate) struct Jars {
    /// The name in messages.
    pub(crate) title: &'static str,
    /// The name of the folder.
    pub(crate) name: &'static str,
    /// The Maven project that lists the jars.
    pub(crate) pom: &'static str,
}

impl Jars {
    pub(crate) fn home(&self) -> Result<PathBuf> {
        programs().map(|folder| folder.join(self.name))
    }

    fn is_complete(&self, home: &Path) -> bool {
        fs::read_to_string(home.join(MARKER)).is_ok_and(|fetched| fetched == self.pom)
    }

    /// Whether the required Debian packages are installed. Maven is needed only until the jars are downloaded.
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

    /// Adds the options and the class path to a `java` command.
    pub(crate) fn java(&self, options: &[String], command: Command) -> Result<Command> {
        let home = self.installed()?;
        Ok(with_classes(options, command, &home, &home.join("libs/*")))
    }

    /// Like [`java`](Self::java), and adds the main class of `program`, which is a class name and its source.
    pub(crate) fn program(
        &self,
        program: (&str, &str),
        options: &[String],
        command: Command,
    ) -> Result<Command> {
        let home = self.installed()?;
        // The class data archive applies only if the jars come first.
        let classes = format!("{}:{}", home.join("libs/*").display(), self.compile(program)?.display());
        let mut java = with_classes(options, command, &home, Path::new(&classes));
        java.arg(program.0);
        Ok(java)
    }

    /// Compiles a program against the jars, and returns the path of its own jar. Each version is cached.
    pub(crate) fn compile(&self, (class, source): (&str, &str)) -> Result<PathBuf> {
        let mut hasher = DefaultHasher::new();
        (self.pom, source).hash(&mut hasher);
        let folder = programs()?.join(format!("{}-{class}-{:016x}", self.name, hasher.finish()));
        let libs = self.home()?.join("libs/*");
        build_once(&folder, |unfinished| {
            let file = unfinished.join(format!("{class}.java"));
            write(&file, source)?;
            let mut javac = Command::new("javac");
            javac
                .current_dir(unfinished)
                .arg("-cp")
                .arg(libs)
                .args(["-proc:none", "-d", "classes"])
                .arg(file);
            run(javac)?;
            // A class data archive cannot be created with a folder on the class path.
            let mut jar = Command::new("jar");
            jar.current_dir(unfinished).args(["cf", "program.jar", "-C", "classes", "."]);
            run(jar).map(drop)
        })?;
        Ok(folder.join("program.jar"))
    }

    /// Creates a class data archive, which halves the start time of all our JVMs, unless it exists. `run` must start a
    /// JVM with the given option and shut it down gracefully.
    pub(crate) fn archive(
        &self,
        progress: Progress<'_>,
        run: impl FnOnce(String) -> Result<()>,
    ) -> Result<()> {
        let home = self.installed()?;
        if home.join(ARCHIVE).exists() {
            return Ok(());
        }
        progress("starting the server once to speed up later starts");
        let unfinished = home.join(format!("{ARCHIVE}.{}", std::process::id()));
        run(format!("-XX:ArchiveClassesAtExit={}", unfinished.display()))?;
        match fs::rename(&unfinished, home.join(ARCHIVE)) {
            Err(e) if e.kind() == ErrorKind::NotFound => {
                progress("this JVM does not create class data archives")
            }
            other => other.with_context(|| format!("renaming {}", unfinished.display()))?,
        }
        Ok(())
    }

    /// Downloads the jars unless they are up to date.
    pub(crate) fn fetch(&self, progress: Progress<'_>) -> Result<()> {
        let home = self.home()?;
        if self.is_complete(&home) {
            return Ok(());
        }
        let _lock = lock()?;
        // Another process may have downloaded them while we waited for the lock.
        if self.is_complete(&home) {
            return Ok(());
        }
        build(&home, |unfinished| self.run_maven(unfinished, progress))
    }

    fn run_maven(&self, folder: &Path, progress: Progress<'_>) -> Result<()> {
        let log = programs()?.join(format!("{}-maven.log", self.name));
        let pom = folder.join(MARKER);
        write(&pom, self.pom)?;
        progress(&format!("fetching the jars with Maven (log: {})", log.display()));
        let mut mvn = detached("mvn", None);
        if std::env::var_os("MAVEN_OPTS").is_none() {
            mvn.env("MAVEN_OPTS", short_lived_options("-Xmx1g").join(" "));
        }
        // By default, a checksum mismatch is only a warning.
        mvn.args(["--batch-mode", "--strict-checksums", GOAL, "-DincludeScope=runtime"]);
        mvn.arg("--file").arg(&pom).arg(format!("-DoutputDirectory={}", folder.join("libs").display()));
        let maven = spawn(mvn, &log)?;
        let ended = wait::until("Maven to fetch the jars", FETCH_TIMEOUT, progress, || Ok(!maven.is_alive()))
            .or_else(|e| {
                maven.end_or_kill(Signal::TERM, Duration::from_secs(10))?;
                Err(e)
            });
        let jars = folder.join("libs");
        // The exit status of a detached process is unavailable, so check its log and its output folder.
        let succeeded = fs::read_to_string(&log).is_ok_and(|text| text.contains("BUILD SUCCESS"));
        match ended {
            Ok(()) if succeeded && jars.is_dir() => Ok(()),
            Ok(()) => Err(Error::new(format!("Maven failed to download {}\n{}", self.title, tail(&log)))),
            Err(e) => Err(Error::new(format!("{e}\n{}", tail(&log)))),
        }
    }
}

/// Options for a JVM that runs for seconds or minutes, where start time matters more than peak speed.
pub(crate) fn short_lived_options(heap: &str) -> Vec<String> {
    ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", heap].map(str::to_owned).to_vec()
}

/// Empties a temporary folder inside the server's, and returns the JVM option for it. A killed JVM leaves its unpacked
/// native libraries behind, so they must stay out of /tmp.
pub(crate) fn temporary_folder_option(folder: &Path) -> Result<String> {
    let temporary = folder.join("tmp");
    remove(&temporary)?;
    create_folder(&temporary)?;
    Ok(format!("-Djava.io.tmpdir={}", temporary.display()))
}

fn with_classes(options: &[String], mut java: Command, home: &Path, classes: &Path) -> Command {
    // Perf data would be left in /tmp after a kill.
    java.args(["-XX:-UsePerfData", "-Djava.net.preferIPv4Stack=true"]).args(options);
    let archive = home.join(ARCHIVE);
    if archive.exists() {
        java.arg(format!("-XX:SharedArchiveFile={}", archive.display()));
        // An archive from another JVM version is harmless, and its warning must not go to standard output.
        java.args(["-Xlog:disable", "-Xlog:all=warning:stderr"]);
    }
    java.arg("-cp").arg(classes);
    java
}
