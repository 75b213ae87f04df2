//! `console`, `demo --console` and the audit log.

mod access;
mod appearance;
#[cfg(feature = "postgres")]
mod flow;
mod pages;
mod repairs;
#[cfg(feature = "postgres")]
mod round_trips;
mod selections;
mod status;
mod webdriver;

use std::fs::{self, File};

use serde_json::json;

use self::pages::migrated;
use crate::job::Job;
use crate::run::Home;
use crate::service::Service;

/// A running console, and a client that has its token.
struct Console {
    service: Service,
    /// The printed link.
    link: String,
}

struct Reply {
    status: u16,
    headers: ureq::http::HeaderMap,
    body: Vec<u8>,
}

impl Reply {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

/// Follows no redirect.
fn send(method: &str, url: &str, headers: &[(&str, &str)], body: &str) -> Reply {
    let config = ureq::Agent::config_builder().proxy(None).http_status_as_error(false).max_redirects(0);
    let request = headers
        .iter()
        .fold(ureq::http::Request::builder(), |request, (name, value)| request.header(*name, *value));
    let (agent, request) = (config.build().new_agent(), request.method(method).uri(url));
    let response = if method == "POST" {
        agent.run(request.body(body).unwrap())
    } else {
        agent.run(request.body(()).unwrap())
    };
    let (parts, mut body) = response.unwrap().into_parts();
    Reply {
        status: parts.status.as_u16(),
        headers: parts.headers,
        body: body.with_config().read_to_vec().unwrap(),
    }
}

impl Console {
    fn start(home: &Home, arguments: &[&str]) -> Self {
        let out = home.path(&format!("{}.out", uuid::Uuid::new_v4()));
        let mut command = home.command(&[arguments, &["--listen", "127.0.0.1:0"]].concat());
        let mut service = Service::spawn(
            home,
            command.env("AFTERCOMMIT_OPERATOR", "alice").stdout(File::create(&out).unwrap()),
        );
        service.until("the link", |_| fs::read_to_string(&out).unwrap().ends_with('\n'));
        Self { service, link: fs::read_to_string(&out).unwrap().trim().to_owned() }
    }

    fn of(job: &Job) -> Self {
        Self::start(&job.home, &["console", "--config", "c.toml"])
    }

    fn url(&self, page: &str) -> String {
        format!("{}{page}", self.link.split('?').next().unwrap())
    }

    fn bearer(&self) -> String {
        format!("Bearer {}", self.link.split_once("token=").unwrap().1)
    }

    fn get(&self, page: &str) -> Reply {
        send("GET", &self.url(page), &[("authorization", &self.bearer())], "")
    }

    fn post(&self, page: &str, form: &str) -> Reply {
        send(
            "POST",
            &self.url(page),
            &[("authorization", &self.bearer()), ("sec-fetch-site", "same-origin")],
            form,
        )
    }

    /// Returns the page once it has the text and no pending results.
    fn shows(&self, page: &str, text: &str) -> String {
        let last = std::cell::RefCell::new(String::new());
        let has_text = || {
            last.replace(self.get(page).text());
            last.borrow().contains(text) && !last.borrow().contains(r#"data-refresh="500""#)
        };
        assert!(crate::service::eventually_within(30, has_text), "no {text:?} in {page}:\n{}", last.borrow());
        last.take()
    }

    /// The hidden fields of the confirmation form with this question.
    fn confirmation(&self, page: &str, question: &str) -> String {
        let html = self.shows(page, question);
        let fields = html.split(r#"<input type="hidden" name=""#).skip(1).map(|field| {
            let parts = Vec::from_iter(field.split('"').take(3));
            format!("{}={}", parts[0], parts[2])
        });
        Vec::from_iter(fields).join("&")
    }

    /// Confirms, and returns the change's page once it has this result.
    fn confirm(&self, page: &str, form: &str, result: &str) -> String {
        let started = self.post(page, form);
        assert_eq!(started.status, 303, "{}", started.text());
        self.shows(started.header("location"), result)
    }
}

/// The first link with this prefix.
fn href(html: &str, start: &str) -> String {
    let rest =
        html.split_once(&format!("href=\"{start}")).unwrap_or_else(|| panic!("no link {start} in {html}")).1;
    format!("{start}{}", rest.split('"').next().unwrap()).replace("&#38;", "&")
}

/// A consumer that dead-letters a message until its account exists. Nothing in `entries` prevents a second row.
fn ledger(database: Option<String>, storage: &str) -> Job {
    Job::new(
        database,
        "CREATE TABLE accounts (id text); INSERT INTO accounts VALUES ('open'); CREATE TABLE entries (account text NOT NULL, id text)",
        &format!(
            "id = '/id'\nretry = []\nretention = '7d'\nfailures = '{storage}'\n[on.'*']\nparams = {{ account.text = '/account', id.text = '/id' }}\n\
             sql = 'INSERT INTO entries VALUES ((SELECT id FROM accounts WHERE id = :account), :id)'"
        ),
    )
}

/// Without an account, a message fails with another cause.
fn publish(job: &Job, account: Option<&str>, ids: &[&str]) {
    let line = |id: &&str| {
        account
            .map_or_else(|| json!({ "id": id }), |account| json!({ "id": id, "account": account }))
            .to_string()
    };
    job.publish(ids.iter().map(line), &[]);
}
