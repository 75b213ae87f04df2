//! Headless Chromium, through the few WebDriver commands that the tests need.

use std::cell::RefCell;
use std::fs::{self, File};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use super::send;
use crate::run::Home;
use crate::service::{Background, eventually_within, until};

pub(super) const TAB: char = '\u{e004}';
pub(super) const ENTER: char = '\u{e007}';

pub(super) struct Browser {
    session: String,
    _driver: Background,
    _profile: tempfile::TempDir,
}

impl Browser {
    pub(super) fn start(home: &Home) -> Self {
        let (port, log) = (test_servers::ports::reserve().unwrap(), home.path("chromedriver.log"));
        // Chromium has sockets in TMPDIR, whose paths must be short.
        let profile = tempfile::tempdir_in("/tmp").unwrap();
        let mut driver = home.command_of("chromedriver");
        driver
            .arg(format!("--port={}", port.get()))
            .env("TMPDIR", profile.path())
            .stdout(File::create(&log).unwrap());
        let driver =
            Background(driver.spawn().expect("chromedriver is missing: run `cargo xtask setup --full`"));
        until("chromedriver", || fs::read_to_string(&log).unwrap().contains("started successfully"));
        let mut arguments = vec![
            "--headless",
            "--disable-gpu",
            "--disable-quic",
            "--disable-dev-shm-usage",
            "--no-first-run",
            "--no-proxy-server",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            "--hide-scrollbars",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        ];
        arguments.extend(rustix::process::geteuid().is_root().then_some("--no-sandbox"));
        let options = json!({ "goog:chromeOptions": { "args": arguments }, "goog:loggingPrefs": { "browser": "SEVERE" } });
        let url = format!("http://127.0.0.1:{}/session", port.get());
        let created = command(&url, &json!({ "capabilities": { "alwaysMatch": options } })).unwrap();
        Self {
            session: format!("{url}/{}", created["sessionId"].as_str().unwrap()),
            _driver: driver,
            _profile: profile,
        }
    }

    fn post(&self, path: &str, body: &Value) -> Result<Value, Value> {
        command(&format!("{}/{path}", self.session), body)
    }

    pub(super) fn open(&self, url: &str) {
        self.post("url", &json!({ "url": url })).unwrap();
    }

    /// Runs the body of a function, and awaits its result.
    pub(super) fn run(&self, script: &str) -> Value {
        self.post("execute/sync", &json!({ "script": script, "args": [] })).unwrap()
    }

    /// Waits until the page has this visible text, without reloading it.
    pub(super) fn shows(&self, text: &str) {
        self.until(text, |page| page.contains(text));
    }

    pub(super) fn until(&self, what: &str, condition: impl Fn(&str) -> bool) {
        let (page, script) =
            (RefCell::new(Value::Null), json!({ "script": "return document.body.innerText", "args": [] }));
        let is_shown = || {
            // A script fails while the browser navigates.
            page.replace(self.post("execute/sync", &script).unwrap_or_default());
            page.borrow().as_str().is_some_and(&condition)
        };
        assert!(eventually_within(60, is_shown), "timed out waiting for {what}: {}", page.borrow());
    }

    /// Moves the focus with Tab to the first link or button in `scope` with this text, and presses Enter.
    pub(super) fn activate(&self, scope: &str, text: &str) {
        self.focus(&format!("{scope} :is(a, button, summary)"), "innerText", text);
        self.press(&ENTER.to_string());
    }

    /// The same for the checkbox with this label, and the space bar.
    pub(super) fn check(&self, label: &str) {
        self.focus(".check input", "ariaLabel", label);
        self.press(" ");
    }

    fn focus(&self, selector: &str, property: &str, text: &str) {
        let is_focused = format!(
            "const it = document.activeElement; return it.matches('{selector}') && it.{property}.startsWith({}) \
             && getComputedStyle(it).outlineStyle !== 'none'",
            json!(text)
        );
        let is_reached = (0..100).any(|_| {
            self.press(&TAB.to_string());
            self.run(&is_focused) == true
        });
        assert!(
            is_reached,
            "the keyboard does not reach {text}: {}",
            self.run("return document.body.innerText")
        );
    }

    pub(super) fn press(&self, keys: &str) {
        let actions = keys
            .chars()
            .flat_map(|key| ["keyDown", "keyUp"].map(|kind| json!({ "type": kind, "value": key })));
        self.post("actions", &json!({ "actions": [{ "type": "key", "id": "keyboard", "actions": Value::from_iter(actions) }] })).unwrap();
    }

    fn devtools(&self, name: &str, params: &Value) -> Value {
        self.post("goog/cdp/execute", &json!({ "cmd": name, "params": params })).unwrap()
    }

    /// Disables the pages' own scripts.
    pub(super) fn disable_scripts(&self) {
        self.devtools("Emulation.setScriptExecutionDisabled", &json!({ "value": true }));
    }

    pub(super) fn emulate(&self, width: u32, scheme: &str) {
        self.devtools(
            "Emulation.setDeviceMetricsOverride",
            &json!({ "width": width, "height": 720, "deviceScaleFactor": 1, "mobile": false }),
        );
        self.devtools(
            "Emulation.setEmulatedMedia",
            &json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] }),
        );
    }

    /// The whole page as PNG.
    pub(super) fn screenshot(&self) -> Vec<u8> {
        let shot = self.devtools("Page.captureScreenshot", &json!({ "captureBeyondViewport": true }));
        BASE64_STANDARD.decode(shot["data"].as_str().unwrap()).unwrap()
    }

    /// Script errors and violations of the content security policy since the last call.
    pub(super) fn errors(&self) -> Vec<Value> {
        let log = self.post("se/log", &json!({ "type": "browser" })).unwrap();
        log.as_array().unwrap().iter().filter(|entry| entry["source"] != "network").cloned().collect()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        send("DELETE", &self.session, &[], "");
    }
}

fn command(url: &str, body: &Value) -> Result<Value, Value> {
    let reply = send("POST", url, &[("content-type", "application/json")], &body.to_string());
    let value = serde_json::from_slice::<Value>(&reply.body).unwrap()["value"].take();
    if reply.status == 200 { Ok(value) } else { Err(value) }
}
