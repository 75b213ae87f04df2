//! What goes wrong between client and server.

mod access;
mod acl;
mod corrupt;
mod leader;
mod secured;
