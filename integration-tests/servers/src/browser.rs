//! Headless Chromium for the console's tests, and the accessibility checker that they run in it.

use std::process::Command;

use crate::error::{Context, Result};
use crate::process::run;
use crate::programs::on_path;
use crate::services::jars::Jars;

/// Its makers publish axe-core inside this jar, so the tests need no Node.js.
const AXE: Jars = Jars {
    title: "axe-core",
    name: "axe-core",
    pom: "<project><modelVersion>4.0.0</modelVersion><groupId>aftercommit</groupId><artifactId>axe</artifactId><version>0</version>\
          <dependencies><dependency><groupId>com.deque.html.axe-core</groupId><artifactId>selenium</artifactId><version>4.11.0</version>\
          <exclusions><exclusion><groupId>*</groupId><artifactId>*</artifactId></exclusion></exclusions>\
          </dependency></dependencies></project>\n",
};

/// Whether `chromedriver` is on `PATH`. Debian's package depends on the matching browser.
#[must_use]
pub fn is_installed() -> bool {
    on_path("chromedriver")
}

/// The script of axe-core. The first call downloads it with Maven.
///
/// # Errors
///
/// If Maven or `jar` is missing or fails.
pub fn axe_core() -> Result<String> {
    AXE.fetch(&|progress| eprintln!("axe-core: {progress}"))?;
    // In its own folder, because another test may be reading the script.
    let folder = tempfile::tempdir().with_context(|| "creating a folder for axe.min.js".to_owned())?;
    let (home, mut jar) = (AXE.home()?, Command::new("jar"));
    jar.current_dir(&folder).arg("xf").arg(home.join("libs/selenium-4.11.0.jar")).arg("axe.min.js");
    run(jar)?;
    std::fs::read_to_string(folder.path().join("axe.min.js")).with_context(|| "reading axe.min.js".to_owned())
}
