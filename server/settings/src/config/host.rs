//! Finds the address at which other machines reach this one: that of the default route's interface,
//! as in etcd.
//!
//! This reads the kernel's tables and sends nothing. IPv4 takes precedence over IPv6.
//!
//! Worked example: the line `eth0 00000000 0100000A 0003 …` of `/proc/net/route` is a default
//! route, so the result is the first address of `eth0`.

use std::net::IpAddr;

/// The address at which other machines reach this one.
///
/// # Errors
/// There is no default route, or its interface has no address.
pub(super) fn own() -> Result<IpAddr, String> {
    let interfaces = if_addrs::get_if_addrs();
    let interfaces = interfaces.map_err(|error| format!("listing the interfaces: {error}"))?;
    let address = |name: &str, four: bool| {
        let of_it = interfaces.iter().filter(|interface| interface.name == name);
        let mut addresses = of_it.map(if_addrs::Interface::ip).filter(|ip| ip.is_ipv4() == four);
        addresses.find(|ip| !ip.is_loopback() && !is_link_local(ip))
    };
    let table = |path| std::fs::read_to_string(path).unwrap_or_default();
    let found = default_ipv4(&table("/proc/net/route")).and_then(|name| address(&name, true));
    let found = found.or_else(|| address(&default_ipv6(&table("/proc/net/ipv6_route"))?, false));
    found.ok_or_else(|| "no default route has an interface with an address".into())
}

fn is_link_local(ip: &IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// The interface of the default route with the smallest metric. Columns: interface, destination,
/// gateway, flags, two counters, metric, mask.
fn default_ipv4(table: &str) -> Option<String> {
    let routes = table.lines().skip(1).filter_map(|line| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let [name, "00000000", _, flags, _, _, metric, "00000000", ..] = columns[..] else {
            return None;
        };
        is_used(flags).then_some((metric.parse::<u32>().ok()?, name))
    });
    routes.min().map(|(_, name)| name.to_owned())
}

/// The interface of the IPv6 default route with the smallest metric. Columns: destination and its
/// length, source and its length, gateway, metric, two counters, flags, interface.
fn default_ipv6(table: &str) -> Option<String> {
    let routes = table.lines().filter_map(|line| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let [destination, "00", _, _, _, metric, _, _, flags, name] = columns[..] else {
            return None;
        };
        let is_default = destination.bytes().all(|digit| digit == b'0') && is_used(flags);
        is_default.then_some((u32::from_str_radix(metric, 16).ok()?, name))
    });
    routes.min().map(|(_, name)| name.to_owned())
}

/// Whether a route is up and is not a reject route (RTF_UP, RTF_REJECT).
fn is_used(flags: &str) -> bool {
    u32::from_str_radix(flags, 16).is_ok_and(|flags| flags & 0x1 != 0 && flags & 0x200 == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_route_with_the_smallest_metric_is_chosen() {
        let table = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
                     wlan0\t00000000\t0101A8C0\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
                     eth0\t00000000\t0100000A\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
                     eth1\t0000000A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n\
                     down\t00000000\t0100000A\t0002\t0\t0\t1\t00000000\t0\t0\t0\n";
        assert_eq!(default_ipv4(table), Some("eth0".to_owned()));
        assert_eq!(default_ipv4("Iface\nx\n"), None);
    }

    #[test]
    fn a_reject_route_is_not_a_default_route() {
        let zero = "0".repeat(32);
        let route = |flags: &str, name: &str| {
            format!("{zero} 00 {zero} 00 {zero} 00000400 00000001 00000000 {flags} {name}\n")
        };
        let refuses = route("00200200", "lo");
        assert_eq!(default_ipv6(&refuses), None);
        assert_eq!(default_ipv6(&(refuses + &route("00450003", "eth0"))), Some("eth0".to_owned()));
        assert_eq!(default_ipv6(""), None);
    }
}
