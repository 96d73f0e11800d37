//! How the web console passes the address of a browser to brokers: in the client id.
//!
//! A request with such a client id must be allowed from both the connection's address and the browser's. The claim can only remove
//! permissions, so brokers need not verify who makes it.

use std::net::IpAddr;

const PREFIX: &str = "console-";

/// The client id of requests that the console makes for a browser at `address`.
pub fn console_client_id(address: IpAddr) -> String {
    format!("{PREFIX}{}", address.to_canonical())
}

/// The browser's address, if the client id names one.
pub fn browser_address(client_id: &str) -> Option<IpAddr> {
    client_id.strip_prefix(PREFIX)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_consoles_client_ids_name_a_browser() {
        for address in ["192.0.2.7", "2001:db8::1"].map(|text| text.parse().expect("an address")) {
            assert_eq!(browser_address(&console_client_id(address)), Some(address));
        }
        assert_eq!((browser_address("console-consumer"), browser_address("192.0.2.7")), (None, None));
    }
}
