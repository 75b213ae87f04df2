//! Keeps an endpoint's secrets out of errors. A response may repeat any part of its request.

use std::cmp::Reverse;

use percent_encoding::percent_decode_str;
use url::Url;

const MASK: &str = "***";

/// Replacing a shorter value, such as an API version, would only garble the text.
const MIN_SECRET: usize = 4;

/// Some services have a token in their URL's path.
const MIN_PATH_TOKEN: usize = 16;

/// Sorted by length, so that a secret which contains another is replaced whole.
#[derive(Clone, Default)]
pub(crate) struct Secrets(Vec<String>);

impl Secrets {
    pub(crate) fn add(&mut self, secret: &str) {
        if secret.len() >= MIN_SECRET {
            self.0.push(secret.to_owned());
            self.0.sort_by_key(|secret| Reverse(secret.len()));
        }
    }

    /// Adds a header's value, and its credentials if it begins with a scheme such as `Bearer`.
    pub(crate) fn add_header(&mut self, value: &str) {
        self.add(value);
        self.add(value.rsplit(' ').next().unwrap_or_default());
    }

    pub(crate) fn add_url(&mut self, url: &Url) {
        // A user name without a password is a token.
        let credentials = url.password().unwrap_or(url.username());
        let pairs = url.query().into_iter().flat_map(|query| query.split('&'));
        let values = pairs.map(|pair| pair.split_once('=').map_or(pair, |(_, value)| value));
        values.chain([credentials]).for_each(|encoded| self.add_encoded(encoded));
        self.add_path(url);
    }

    pub(crate) fn add_path(&mut self, url: &Url) {
        let tokens = url.path().split('/').filter(|segment| segment.len() >= MIN_PATH_TOKEN);
        tokens.for_each(|encoded| self.add_encoded(encoded));
    }

    fn add_encoded(&mut self, encoded: &str) {
        self.add(encoded);
        self.add(&percent_decode_str(encoded).decode_utf8_lossy());
    }

    pub(crate) fn redact(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, secret| text.replace(secret, MASK))
    }
}
