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
        for (local, driver, listen, expected) in [
            (
                "127.0.0.1:5",
                "127.0.0.1:7117",
                "127.0.0.1:9",
                Some("127.0.0.1:9"),
            ),
            (
                "10.0.0.2:5",
                "10.0.0.2:7117",
                "127.0.0.1:9",
                Some("127.0.0.1:9"),
            ),
            ("10.0.0.2:5", "10.0.0.1:7117", "127.0.0.1:9", None),
            (
                "10.0.0.2:5",
                "10.0.0.1:7117",
                "0.0.0.0:9",
                Some("10.0.0.2:9"),
            ),
            (
                "10.0.0.2:5",
                "10.0.0.1:7117",
                "10.1.0.2:9",
                Some("10.1.0.2:9"),
            ),
            (
                "[fd00::2]:5",
                "[fd00::1]:7117",
                "[::]:9",
                Some("[fd00::2]:9"),
            ),
        ] {
            let [local, driver, listen] =
                [local, driver, listen].map(|address| address.parse().unwrap());
            let expected = expected.map(|address| address.parse().unwrap());
            let address = reachable_address(local, driver, listen);
            assert_eq!(address, expected, "{local} {driver} {listen}");
        }
    }
}
