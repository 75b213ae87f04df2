use crate::error::Result;
use crate::ports::{Reserved, reserve};

/// A listener for a test that puts a proxy between its clients and the broker.
///
/// Kafka and Pulsar clients connect to the address that the broker advertises. This listener advertises a free port,
/// where the test runs a proxy that forwards to `port`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Proxied {
    /// Where the broker listens.
    pub port: u16,
    /// The advertised port, reserved for the proxy for the lifetime of the node.
    pub advertised: u16,
}

impl Proxied {
    pub(crate) fn reserve(count: usize, reserved: &mut Vec<Reserved>) -> Result<Vec<Self>> {
        let mut one = || Ok(Self { port: port(reserved)?, advertised: port(reserved)? });
        (0..count).map(|_| one()).collect()
    }
}

/// Reserves a port for the lifetime of `reserved`.
pub(crate) fn port(reserved: &mut Vec<Reserved>) -> Result<u16> {
    let port = reserve()?;
    let number = port.get();
    reserved.push(port);
    Ok(number)
}
