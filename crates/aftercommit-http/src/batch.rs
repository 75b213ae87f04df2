//! The body of a request with many messages: CloudEvents' JSON batch format.
//!
//! The ids of the inbox records are in the body, so the signature covers them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

use crate::event::{Event, Header, TRACE_HEADERS, as_text};

pub(crate) const CONTENT_TYPE: &str = "application/cloudevents-batch+json";

#[derive(Serialize)]
#[serde(untagged)]
enum Member<'a> {
    Text(Cow<'a, str>),
    Number(u32),
    Flag(bool),
    /// JSON from the producer, which keeps its digits and the order of its keys.
    Raw(&'a RawValue),
}

type Members<'a> = BTreeMap<Cow<'a, str>, Member<'a>>;

/// It has no colon, so that an application which expects one message cannot mistake it for that message's key.
pub(crate) fn key(events: &[Event<'_>]) -> String {
    let mut hasher = Sha256::new();
    for event in events {
        for part in [event.consumer.as_str(), event.id] {
            hasher.update((part.len() as u64).to_be_bytes());
            hasher.update(part);
        }
    }
    format!("batch-{}", hex::encode(&hasher.finalize()[..16]))
}

pub(crate) fn body(events: &[Event<'_>]) -> Result<Vec<u8>, serde_json::Error> {
    serde_json::to_vec(&events.iter().map(members).collect::<Result<Vec<_>, _>>()?)
}

/// Later members replace earlier ones, so that no producer can set the id of an inbox record.
fn members<'a>(event: &'a Event<'a>) -> Result<Members<'a>, serde_json::Error> {
    let mut members = Members::new();
    let mut others = BTreeMap::new();
    for header in event.headers() {
        match header {
            Header::Extension(name, value) => set(&mut members, name, as_text(&value).into_owned()),
            Header::Other(name, value) => drop(others.insert(name, as_text(&value).into_owned())),
            Header::Omitted => {}
        }
    }
    for name in TRACE_HEADERS {
        if let Some(value) = event.message.headers.get(name).and_then(|value| value.as_str()) {
            set(&mut members, name, value);
        }
    }
    if let Some(envelope) = event.envelope() {
        members.extend(envelope.into_iter().map(|(name, value)| (name.into(), Member::Raw(value))));
    } else {
        for (name, value) in event.required(None).into_iter().chain(event.optional(None)) {
            set(&mut members, name, value);
        }
        add_data(&mut members, event);
    }
    // An attribute cannot be an object.
    if !others.is_empty() {
        set(&mut members, "messageheaders", serde_json::to_string(&others)?);
    }
    set(&mut members, "inboxconsumer", event.consumer.as_str());
    set(&mut members, "inboxid", event.id);
    set(&mut members, "idempotencykey", event.key());
    members.insert("attempt".into(), Member::Number(event.attempt));
    members.insert("lastattempt".into(), Member::Flag(event.is_last_attempt));
    Ok(members)
}

fn add_data<'a>(members: &mut Members<'a>, event: &'a Event<'a>) {
    let Some(body) = &event.body else { return };
    let json = event.json();
    set(members, "datacontenttype", event.content_type(|| json.is_some()));
    match json {
        Some(json) => drop(members.insert("data".into(), Member::Raw(json))),
        None => set(members, "data_base64", STANDARD.encode(body)),
    }
    if let Some(encoding) = event.encoding {
        set(members, "contentencoding", encoding);
    }
}

fn set<'a>(members: &mut Members<'a>, name: &'a str, value: impl Into<Cow<'a, str>>) {
    members.insert(name.into(), Member::Text(value.into()));
}
