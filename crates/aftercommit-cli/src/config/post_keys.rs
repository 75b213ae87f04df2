//! The keys that belong to `post`.

use std::time::Duration;

use aftercommit_diagnostics::command::CommandError;

use super::posting::{Posting, Target};
use super::root::Root;
use super::table::{Entry, flag};
use crate::args::parse_duration;

/// They are at the top of the file, or beside a `post`, which then uses its own.
pub(super) const ENDPOINT_KEYS: [&str; 4] = ["timeout", "secret", "headers", "external"];

pub(super) type Keys<'a> = super::table::Keys<'a, { ENDPOINT_KEYS.len() }>;

/// The range that the library accepts.
const LEASES: std::ops::RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_hours(24);

/// Returns `None` if no route posts. `routes` are the tables under `on`, whose keys have been checked.
pub(super) fn posting(routes: &[Entry<'_>], root: &Root<'_>) -> Result<Option<Posting>, CommandError> {
    let common = &ENDPOINT_KEYS.map(|key| root.get(key));
    let [verify, lease, batch_format] = ["verify", "lease", "batch_format"].map(|key| root.get(key));
    let targets = routes.iter().map(|route| target(route, common)).collect::<Result<Vec<_>, _>>()?;
    if targets.iter().all(Option::is_none) {
        return refuse_stray(common.iter().chain([&verify, &lease, &batch_format])).map(|()| None);
    }
    let parse_lease = |text| match parse_duration(text) {
        Ok(lease) if !LEASES.contains(&lease) => Err("expected 100ms to 24h".to_owned()),
        parsed => parsed,
    };
    let lease = lease.map(|entry| entry.parse(parse_lease)).transpose()?;
    Ok(Some(Posting {
        verifies: flag(verify, true)?,
        lease,
        has_batch_format: flag(batch_format, false)?,
        targets,
    }))
}

pub(super) fn refuse_stray<'a, 'b: 'a>(
    keys: impl IntoIterator<Item = &'a Option<Entry<'b>>>,
) -> Result<(), CommandError> {
    let stray = keys.into_iter().flatten().next();
    stray.map_or(Ok(()), |entry| Err(entry.at.error("only `post = \"URL\"` uses it; remove it")))
}

fn target(route: &Entry<'_>, common: &Keys<'_>) -> Result<Option<Target>, CommandError> {
    let entries = route.entries()?;
    let own = |name: &str| entries.iter().find(|entry| entry.name == name);
    let Some(url) = own("post") else { return Ok(None) };
    let [timeout, secret, headers, external] =
        std::array::from_fn(|index| own(ENDPOINT_KEYS[index]).or(common[index].as_ref()));
    if let Some(entry) = secret.filter(|entry| entry.items().is_empty()) {
        return Err(entry.at.error("expected at least one secret; to send no signature, remove it"));
    }
    let headers = headers.map(Entry::entries).transpose()?.unwrap_or_default();
    let header = |entry: &Entry<'_>| Ok((entry.name.to_owned(), entry.template()?));
    Ok(Some(Target {
        url: url.template()?,
        is_external: flag(external.cloned(), false)?,
        timeout: timeout
            .map(|entry| entry.parse(parse_duration).map(|time| (time, entry.at.clone())))
            .transpose()?,
        secrets: secret
            .into_iter()
            .flat_map(Entry::items)
            .map(|item| item.template())
            .collect::<Result<_, _>>()?,
        headers: headers.iter().map(header).collect::<Result<_, CommandError>>()?,
    }))
}

#[cfg(all(test, feature = "http"))]
mod tests {
    use crate::config::Config;

    const POST: &str = "[on.a]\npost = 'http://user:hunter2@localhost/a'";

    fn parse(top: &str, routes: &str) -> Result<Config, String> {
        let text = format!("consumer = 'c'\nsource = 's'\n{top}\n{routes}");
        let config = Config::parse("c.toml", text.as_bytes(), None).map_err(|error| error.to_string())?;
        config
            .posting
            .iter()
            .try_for_each(|posting| posting.endpoints().map(drop))
            .map_err(|it| it.to_string())?;
        Ok(config)
    }

    #[test]
    fn file_that_posts_has_the_defaults_of_a_service() {
        let config = parse("headers.x-token = 'hunter2'", &format!("{POST}\n[on.'*']\nsql = []")).unwrap();
        assert!(
            config.circuit_breaker.is_none()
                && config.stated_pruning().is_none()
                && !config.first().has_failures_at_broker()
        );
        assert!(config.posting.as_ref().unwrap().verifies && config.first().retry.blocks_keys());
        assert!(!format!("{config:?}").contains("hunter2"));
        assert_eq!(parse("lanes = 200", POST).unwrap().first().prefetch, Some(1000));
        assert!(parse("verify = false\nfailures = 'broker'", POST).unwrap().first().has_failures_at_broker());
    }

    #[test]
    fn routes_with_the_same_settings_share_an_endpoint() {
        let same = POST.replace("on.a", "on.b");
        let routes =
            format!("{POST}\n{same}\n{}\nexternal = true\n[on.d]\nsql = []", POST.replace("on.a", "on.c"));
        let endpoints = parse("max_batch = 100", &routes).unwrap().posting.unwrap().endpoints().unwrap();
        assert_eq!(
            (endpoints.distinct.len(), endpoints.of_routes),
            (2, vec![Some(0), Some(0), Some(1), None])
        );
    }

    #[test]
    fn route_replaces_the_files_headers() {
        let routes = format!("{POST}\nheaders.x-own = 'v'\n[on.b]\npost = 'http://localhost/b'");
        let posting = parse("headers.x-common = 'v'", &routes).unwrap().posting.unwrap();
        let names = posting.targets.iter().flatten().flat_map(|target| &target.headers).map(|(name, _)| name);
        assert_eq!(Vec::from_iter(names), ["x-own", "x-common"]);
    }

    #[test]
    fn contradictory_and_misplaced_keys_are_refused() {
        let sql = "[on.b]\nsql = 'SELECT 1'";
        for (top, routes, expected) in [
            ("", &*format!("{POST}\n{sql}"), "c.toml:6: on.b: a consumer either posts or runs statements"),
            ("", &format!("{POST}\nsql = []"), "c.toml:6: on.a.sql: it cannot be beside `post`"),
            ("", &format!("{POST}\nverify = false"), "on.a.verify: it applies to the whole file"),
            ("", "[on.a.b]\npost = 'http://localhost'", "needs quotes: [on.\"a.b\"]"),
            (
                "",
                "[on.a]\npost = 'localhost:3000/hunter2'",
                "c.toml:5: on.a.post: the endpoint's URL is not valid",
            ),
            ("", "[on.a]\npost = '${AFTERCOMMIT_UNSET}'", "AFTERCOMMIT_UNSET is not set"),
            ("", &format!("{sql}\ntimeout = '1s'"), "on.b.timeout: only `post"),
            ("verify = false", sql, "verify: only `post"),
            ("batch_format = true", sql, "batch_format: only `post"),
            ("secret = 'hunter2'", POST, "c.toml:3: secret: the signing secret is not valid"),
            ("secret = []", POST, "expected at least one secret"),
            ("timeout = '1h'", POST, "c.toml:3: timeout: the request timeout is not valid"),
            ("lease = '1ms'", POST, "lease: expected 100ms to 24h"),
            ("verify = false\nmax_batch = 10", POST, "it contradicts `verify = false`"),
            ("external = true", sql, "external: only `post"),
            ("failures = 'broker'", POST, "verified delivery needs failures in the database"),
            ("ordered = true\nfailures = 'broker'", sql, "`ordered` needs failures in the database"),
            ("ordered = true\nblocking_keys = false", sql, "contradicts `ordered`"),
        ] {
            let error = parse(top, routes).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }
}
