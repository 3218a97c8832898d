//! Chooses the address of its HTTP server that a node tells its driver. The driver fetches the
//! node's load from there.

use std::net::SocketAddr;

/// The address at which the driver reaches a server of this node that listens at `listen`. `local`
/// and `driver` are the addresses of the connection to the driver. `None` if the driver is on
/// another machine and `listen` is a loopback address.
pub(crate) fn reachable_address(
    local: SocketAddr,
    driver: SocketAddr,
    listen: SocketAddr,
) -> Option<SocketAddr> {
    if listen.ip().is_unspecified() {
        return Some(SocketAddr::new(local.ip(), listen.port()));
    }
    let is_same_machine = local.ip() == driver.ip();
    (is_same_machine || !listen.ip().is_loopback()).then_some(listen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_address_is_reachable_from_the_driver() {
        // The hosts of the node and the driver, where the node listens, and what it advertises.
        for (local, driver, listen, expected) in [
            ("127.0.0.1", "127.0.0.1", "127.0.0.1", Some("127.0.0.1")),
            ("10.0.0.2", "10.0.0.2", "127.0.0.1", Some("127.0.0.1")),
            ("10.0.0.2", "10.0.0.1", "127.0.0.1", None),
            ("10.0.0.2", "10.0.0.1", "0.0.0.0", Some("10.0.0.2")),
            ("10.0.0.2", "10.0.0.1", "10.1.0.2", Some("10.1.0.2")),
            ("fd00::2", "fd00::1", "::", Some("fd00::2")),
        ] {
            let at = |ip: &str, port| SocketAddr::new(ip.parse().unwrap(), port);
            let address = reachable_address(at(local, 5), at(driver, 7117), at(listen, 9));
            let expected = expected.map(|ip| at(ip, 9));
            assert_eq!(address, expected, "{local} {driver} {listen}");
        }
    }
}
