//! What a producer can append.

use std::borrow::Cow;

use aftercommit_core::{EventType, Fault, StoreError};
use serde::Serialize;

use super::Event;

/// An [`EventType`], an [`Event`] or a list of `Event`s, by value or by reference.
///
/// `K` is inferred. It only keeps the implementations from overlapping.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an event",
    label = "expected a type with `EventType` and `Serialize`, an `Event`, or a list of `Event`s"
)]
pub trait ToEvents<K> {
    /// Returns the events.
    ///
    /// # Errors
    /// [`Fault::Refused`], with an [`EventError`](crate::EventError) as its source, if the value is not a valid event.
    fn to_events(&self) -> Result<Cow<'_, [Event]>, StoreError>;
}

#[derive(Debug)]
pub struct Typed;

#[derive(Debug)]
pub struct TypedReference;

#[derive(Debug)]
pub struct Listed;

#[diagnostic::do_not_recommend]
impl<E: EventType + Serialize> ToEvents<Typed> for E {
    fn to_events(&self) -> Result<Cow<'_, [Event]>, StoreError> {
        let event = Event::of(self).map_err(|error| {
            StoreError::new(Fault::Refused, format!("an event of type {} is invalid", E::TYPE))
                .with_source(error)
        })?;
        Ok(Cow::Owned(vec![event]))
    }
}

#[diagnostic::do_not_recommend]
impl<E: EventType + Serialize> ToEvents<TypedReference> for &E {
    fn to_events(&self) -> Result<Cow<'_, [Event]>, StoreError> {
        <E as ToEvents<Typed>>::to_events(self)
    }
}

#[diagnostic::do_not_recommend]
impl<T: AsRef<[Event]>> ToEvents<Listed> for T {
    fn to_events(&self) -> Result<Cow<'_, [Event]>, StoreError> {
        Ok(Cow::Borrowed(self.as_ref()))
    }
}
