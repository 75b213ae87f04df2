//! Builds the manual's programs as a reader does: outside the checkout, from the blocks of one page.

use std::path::Path;
use std::process::{Command, Output};

use aftercommit::outbox::OutboxAdmin as _;
use aftercommit::outbox::admin::OutboxFilter;
use aftercommit::sql::PgOutbox;
use test_servers::until::until;

use crate::process::Process;
use crate::scenarios::{block_on, send_webhooks};
use crate::servers::Database;

struct StandaloneProject {
    folder: tempfile::TempDir,
    manifest: String,
    code: String,
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// The workspace's, so that the dependencies are not built again.
fn target() -> &'static Path {
    Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap()
}

impl StandaloneProject {
    /// Takes the page's manifest with this package name, and the blocks of Rust up to the next manifest.
    fn new(page: &str, package: &str) -> Self {
        let text = std::fs::read_to_string(root().join("docs").join(page)).unwrap();
        let mut programs = text.split("\n```toml\n");
        let program =
            programs.find(|it| it.starts_with(&format!("[package]\nname = \"{package}\""))).unwrap();
        let block = |text: &str| text[..=text.find("\n```").unwrap()].to_owned();
        let code = program.split("\n```rust\n").skip(1).map(block).collect::<Vec<_>>().join("\n");
        Self { folder: tempfile::tempdir().unwrap(), manifest: block(program), code }
    }

    fn compile(&self) -> Output {
        let folder = self.folder.path();
        std::fs::create_dir_all(folder.join("src")).unwrap();
        let manifest = self.manifest.replace("\"../aftercommit/", &format!("\"{}/", root().display()));
        std::fs::write(folder.join("Cargo.toml"), manifest + "\n[lints.rust]\nwarnings = \"deny\"\n")
            .unwrap();
        std::fs::write(folder.join("src/main.rs"), &self.code).unwrap();
        std::fs::copy(root().join("Cargo.lock"), folder.join("Cargo.lock")).unwrap();
        // At low priority, because concurrent tests have timeouts.
        let mut cargo = Command::new("nice");
        cargo.args([env!("CARGO"), "build", "--quiet", "--config", "profile.dev.debug=false"]);
        cargo.env("CARGO_TARGET_DIR", target()).env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
        cargo.current_dir(folder).output().unwrap()
    }

    fn build(&self) -> Command {
        let output = self.compile();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let mut program = Command::new(target().join("debug").join(self.manifest.split('"').nth(1).unwrap()));
        program.current_dir(self.folder.path());
        program
    }
}

#[test]
fn webhook_page_records_each_payment_once() {
    let project = StandaloneProject::new("guides/webhooks.md", "payments-webhook");
    send_webhooks(&mut project.build(), project.folder.path());
}

#[test]
fn sea_orm_page_ships_each_order_once() {
    let (project, database) =
        (StandaloneProject::new("guides/sea-orm.md", "shipping-sea-orm"), Database::new());
    let mut program = project.build();
    let process = Process::start(program.env("DATABASE_URL", database.url()).args(["7", "8"]));
    process.wait_for("each message of");
    until("both parcels", || database.count("parcels") == 2);
    process.stop("INT");
    assert_eq!(database.count("parcels WHERE has_gift"), 1);
}

#[test]
fn console_page_mounts_the_console_behind_authentication() {
    let (project, database) = (StandaloneProject::new("guides/console.md", "shop-console"), Database::new());
    let process =
        Process::start(project.build().env("DATABASE_URL", database.url()).env("LISTEN", "127.0.0.1:0"));
    let link = process.line();
    let request = || ureq::get(link.trim()).config().proxy(None).build();
    assert!(matches!(request().call(), Err(ureq::Error::StatusCode(401))));
    let page =
        request().header("x-forwarded-user", "carol").call().unwrap().body_mut().read_to_string().unwrap();
    assert!(page.contains("No consumers yet") && page.contains("carol"), "{page}");
}

#[test]
fn driver_pages_append_and_schedule_in_their_transaction() {
    for package in ["orders-tokio-postgres", "orders-diesel"] {
        let (project, database) =
            (StandaloneProject::new("guides/other-drivers.md", package), Database::new());
        let mut program = project.build();
        block_on(async {
            let outbox = PgOutbox::connect(&database.url()).await.unwrap();
            outbox.migrate().await.unwrap();
            // The second run fails on the event's id, and must not leave its order behind.
            for succeeds in [true, false] {
                let output = program.env("DATABASE_URL", database.url()).output().unwrap();
                assert_eq!(output.status.success(), succeeds, "{package}: {output:?}");
            }
            let (_, message) = outbox.show("order-7-created").await.unwrap().unwrap();
            assert_eq!(message.body.unwrap(), r#"{"id":7}"#);
            assert_eq!(outbox.list_scheduled(&OutboxFilter::default(), 10).await.unwrap().len(), 1);
        });
        assert_eq!(database.count("orders"), 1, "{package}");
    }
}

#[test]
fn query_macros_use_the_time_library_that_the_application_enables() {
    let (mut project, database) =
        (StandaloneProject::new("reference/features.md", "orders-chrono"), Database::new());
    std::fs::write(project.folder.path().join(".env"), format!("DATABASE_URL={}", database.url())).unwrap();
    assert!(project.build().env("DATABASE_URL", database.url()).status().unwrap().success());

    project.manifest = project.manifest.replace("\"chrono\", ", "\"time\", ");
    project.code = project
        .code
        .replace("chrono::{DateTime, Utc}", "time::OffsetDateTime")
        .replace("DateTime<Utc>", "OffsetDateTime");
    assert!(project.build().env("DATABASE_URL", database.url()).status().unwrap().success());
}

/// `book-tests` compiles the other released programs, but lacks the dependencies of these.
#[test]
fn projects_of_release_0_4_0_build() {
    let database = Database::new();
    for (page, package) in [
        ("guides-other-drivers.md", "orders-tokio-postgres"),
        ("guides-other-drivers.md", "orders-diesel"),
        ("reference-features.md", "orders-chrono"),
    ] {
        let page = format!("../integration-tests/book-tests/releases/0.4.0/{page}");
        let mut project = StandaloneProject::new(&page, package);
        // Other tests run today's programs from the same target directory.
        project.manifest = project.manifest.replace(package, &format!("released-{package}"));
        let variables = format!("DATABASE_URL={}", database.url());
        std::fs::write(project.folder.path().join(".env"), variables).unwrap();
        let output = project.compile();
        assert!(output.status.success(), "{package}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

/// The tutorial is the project for the two mistakes below.
#[test]
fn tutorial_builds_and_explains_a_wrong_signature_and_an_old_sqlite() {
    let mut project = StandaloneProject::new("tutorial/getting-started.md", "shipping");
    let logs = String::from_utf8(project.build().arg("1001").output().unwrap().stderr).unwrap();
    assert!(logs.lines().all(|line| line.contains("INFO")), "{logs}");

    let correct = project.code.clone();
    for (right, wrong) in [
        (".event(ship).with_state(store.outbox())", ".event(ship)"),
        (".with_state(store.outbox())", ".with_state(7)"),
        ("parcel: &ParcelShipped", "parcel: &mut ParcelShipped"),
        ("_db: &mut SqliteConnection, ", ""),
    ] {
        assert!(correct.contains(right), "{right}");
        project.code = correct.replace(right, wrong);
        let errors = String::from_utf8(project.compile().stderr).unwrap();
        assert!(
            errors.contains("does not have the signature of an aftercommit handler"),
            "{wrong}: {errors}"
        );
    }

    project.code = correct;
    project.manifest = project
        .manifest
        .replace("[dependencies]\n", "[dependencies]\nold = { package = \"sqlx\", version = \"0.8\" }\n");
    let log = project.folder.path().join("service.log");
    let _service = Process::start(project.build().stderr(std::fs::File::create(&log).unwrap()));
    until("the warning", || std::fs::read_to_string(&log).unwrap().contains("SQLite 3.46.0: before 3.51.3"));
}
