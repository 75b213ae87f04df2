//! Finds out whether a routed function takes its event and its lease by reference or by value.
//!
//! Two implementations that differ only in `&E` and `E` would both match a reference. So [`Takes`] first lets the compiler infer the
//! parameter's type, and [`EventParameter`] then tells the two apart.

use aftercommit_core::{EventType, Failure, Message};
use serde::de::DeserializeOwned;

use crate::handler::decode::json;
use crate::lease::Lease;

/// A function whose first parameters are `A` and `B`.
pub trait Takes<A, B, Rest> {}

impl<F: FnOnce(A, B) -> R, A, B, R> Takes<A, B, ()> for F {}
impl<F: FnOnce(A, B, C) -> R, A, B, C, R> Takes<A, B, (C,)> for F {}
impl<F: FnOnce(A, B, C, D) -> R, A, B, C, D, R> Takes<A, B, (C, D)> for F {}

/// The type of a parameter that receives the event `E`.
pub trait EventParameter<E: 'static, By>: 'static {
    /// The same type with any lifetime.
    type Value<'a>: Send;

    /// Returns the argument, given the event that the consumer has decoded from the message.
    fn value<'a>(decoded: &'a E, message: &Message) -> Result<Self::Value<'a>, Failure>;
}

#[derive(Debug)]
pub struct ByReference;

#[derive(Debug)]
pub struct ByValue;

impl<E: EventType + Sync + 'static> EventParameter<E, ByReference> for &'static E {
    type Value<'a> = &'a E;

    fn value<'a>(decoded: &'a E, _: &Message) -> Result<&'a E, Failure> {
        Ok(decoded)
    }
}

impl<E: EventType + DeserializeOwned + Send + 'static> EventParameter<E, ByValue> for E {
    type Value<'a> = E;

    /// It decodes again, because the message keeps its value for a rerun, and `E` need not be `Clone`.
    fn value(_: &E, message: &Message) -> Result<E, Failure> {
        json(message)
    }
}

/// The type of a parameter that receives the lease.
pub trait LeaseParameter: 'static {
    /// The same type with any lifetime.
    type Value<'a>: Send;

    /// Returns the argument.
    fn value(lease: &Lease) -> Self::Value<'_>;
}

impl LeaseParameter for &'static Lease {
    type Value<'a> = &'a Lease;

    fn value(lease: &Lease) -> &Lease {
        lease
    }
}

impl LeaseParameter for Lease {
    type Value<'a> = Self;

    fn value(lease: &Lease) -> Self {
        lease.clone()
    }
}
