//! Default advertised URLs. As in etcd, a member that listens on all addresses and would advertise `localhost`
//! advertises its address on the default route's interface instead. Remote clients that use the member list, such as
//! Patroni and Vault, cannot connect to `localhost`.

use std::net::Ipv4Addr;

use nix::ifaddrs::getifaddrs;

use crate::config::{BootstrapMode, Config, Url};

/// The flags' default values.
const DEFAULT_CLIENT_URL: &str = "http://localhost:2379";
const DEFAULT_PEER_URL: &str = "http://localhost:2380";

/// The kernel's IPv4 routing table.
const ROUTES: &str = "/proc/net/route";

/// Replaces `localhost` in the default advertised URLs, unless the machine has no default route.
pub fn beyond_localhost(config: &mut Config) {
    if let Some(host) = default_host() {
        advertise(config, host);
    }
}

fn advertise(config: &mut Config, host: Ipv4Addr) {
    if let Some(url) = reachable(&config.advertise_client_urls, DEFAULT_CLIENT_URL, &config.listen_client_urls, host) {
        tracing::info!(%url, "listening on all addresses; advertising the default route's address to clients instead of localhost");
        config.advertise_client_urls = vec![url];
    }
    if let Some(url) = reachable(&config.advertise_peer_urls, DEFAULT_PEER_URL, &config.listen_peer_urls, host) {
        advertise_to_peers(config, vec![url]);
    }
}

fn advertise_to_peers(config: &mut Config, urls: Vec<Url>) {
    if let BootstrapMode::New { members, .. } = &mut config.founding {
        let has_others = members.len() > 1;
        let own = members.iter_mut().find(|member| member.name == config.name);
        match own.filter(|own| own.peer_urls == config.advertise_peer_urls) {
            // The other members list this URL too, so they all run on this machine.
            Some(_) if has_others => return,
            Some(own) => own.peer_urls.clone_from(&urls),
            None => {}
        }
    }
    config.advertise_peer_urls = urls;
}

/// The URL to advertise instead of the default, if the default is in use and the member listens on all addresses.
fn reachable(advertised: &[Url], default: &str, listened: &[Url], host: Ipv4Addr) -> Option<Url> {
    let is_default = matches!(advertised, [only] if only.to_string() == default);
    let (_, port) = listened.iter().filter_map(Url::host_port).find(|(address, _)| *address == "0.0.0.0")?;
    is_default.then(|| format!("http://{host}:{port}").parse().expect("an address and a port form a valid URL"))
}

fn default_host() -> Option<Ipv4Addr> {
    let routes = std::fs::read_to_string(ROUTES).ok()?;
    let interface = default_interface(&routes)?;
    let own = getifaddrs().ok()?.filter(|found| found.interface_name == interface);
    let mut addresses = own.filter_map(|found| Some(found.address?.as_sockaddr_in()?.ip()));
    // A link-local address is not routable.
    addresses.find(|address| !address.is_link_local())
}

/// The interface of the default route with the lowest metric.
fn default_interface(routes: &str) -> Option<&str> {
    let defaults = routes.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        match fields[..] {
            [interface, "00000000", _, _, _, _, metric, "00000000", ..] => {
                Some((metric.parse::<u32>().ok()?, interface))
            }
            _ => None,
        }
    });
    defaults.min_by_key(|(metric, _)| *metric).map(|(_, interface)| interface)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Request, read};

    #[test]
    fn a_member_that_listens_on_all_addresses_advertises_a_reachable_one() {
        let near = ["http://localhost:2379", "http://localhost:2380"];
        let far = ["http://192.0.2.7:79", "http://192.0.2.7:80"];
        let listed = "--initial-cluster=a=http://192.0.2.7:80,b=http://192.0.2.8:80";
        let on_one_machine = "--initial-cluster=a=http://localhost:2380,b=http://localhost:2390";
        for (address, more, clients, peers) in [
            ("0.0.0.0", "--name=a", far[0], far[1]),
            ("127.0.0.1", "--name=a", near[0], near[1]),
            ("0.0.0.0", "--initial-advertise-peer-urls=http://m1.test:80", far[0], "http://m1.test:80"),
            ("0.0.0.0", listed, far[0], far[1]),
            ("0.0.0.0", on_one_machine, far[0], near[1]),
        ] {
            let flags = [
                "--name=a".to_owned(),
                format!("--listen-client-urls=http://{address}:79"),
                format!("--advertise-client-urls={}", near[0]),
                format!("--listen-peer-urls=http://{address}:80"),
                more.to_owned(),
            ];
            let Request::Serve(mut config) = read(flags, []).unwrap() else { panic!("it prints") };
            advertise(&mut config, Ipv4Addr::new(192, 0, 2, 7));
            let urls = |text: &str| vec![text.parse::<Url>().unwrap()];
            assert_eq!(config.advertise_client_urls, urls(clients), "{address} {more}");
            assert_eq!(config.advertise_peer_urls, urls(peers), "{address} {more}");
            assert_eq!(config.check_bootstrap(), Ok(()), "{address} {more}");
        }
    }

    #[test]
    fn the_default_route_with_the_lowest_metric_is_chosen() {
        let routes = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
            wlan0\t00000000\t0100A8C0\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
            eth0\t00000000\t010200C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
            lo0\t00000000\t00000000\t0001\t0\t0\t0\t000000FF\t0\t0\t0\n\
            eth0\t000200C0\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n";
        assert_eq!(default_interface(routes), Some("eth0"));
        assert_eq!(default_interface(routes.lines().next().unwrap()), None);
    }
}
