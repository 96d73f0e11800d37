use std::net::Ipv4Addr;

use tokio::time::timeout;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A name service whose lookups wait until the test finishes them.
#[derive(Default)]
struct Manual(Mutex<Vec<Lookup>>);

impl NameService for Manual {
    fn start(&self, lookup: Lookup) {
        self.0.lock().push(lookup);
    }
}

impl Manual {
    /// Finishes the only running lookup with the address of this number, or with an error.
    fn finish(&self, number: Option<u8>) {
        let mut lookups = self.0.lock();
        assert_eq!(lookups.len(), 1, "a name has one lookup at a time");
        let result = number.map(address).ok_or_else(|| io::Error::other("no name server responds"));
        lookups.remove(0).finish(result);
    }
}

fn address(number: u8) -> Vec<IpAddr> {
    vec![Ipv4Addr::new(192, 0, 2, number).into()]
}

/// A resolver that has found address 1 for `store` a while ago.
async fn with_known_name() -> (Resolver, Arc<Manual>) {
    let service = Arc::new(Manual::default());
    let resolver = Resolver::new(service.clone());
    resolver.prefetch_with_port("store:9000");
    service.finish(Some(1));
    sleep(REPORTED_FOR).await;
    (resolver, service)
}

#[tokio::test(start_paused = true)]
async fn a_quick_lookup_replaces_the_last_addresses_before_they_are_used() {
    let (resolver, service) = with_known_name().await;
    let respond = async {
        sleep(FALLBACK_AFTER / 2).await;
        service.finish(Some(2));
    };
    let (found, ()) = tokio::join!(resolver.resolve("store"), respond);
    assert_eq!((found.unwrap(), resolver.trouble()), (address(2), None));
}

#[tokio::test(start_paused = true)]
async fn a_slow_lookup_delays_only_its_first_callers_and_is_reported() {
    let (resolver, service) = with_known_name().await;
    let began = Instant::now();
    for _ in 0..3 {
        assert_eq!(resolver.resolve("store").await.unwrap(), address(1));
    }
    assert_eq!(began.elapsed(), FALLBACK_AFTER);
    sleep(5 * SECOND - FALLBACK_AFTER).await;
    assert_eq!(resolver.trouble().unwrap().to_string(), "the lookup of store took 5.0s");
    service.finish(Some(2));

    sleep(SECOND).await;
    let began = Instant::now();
    assert_eq!(resolver.resolve("store").await.unwrap(), address(2));
    assert_eq!((began.elapsed(), resolver.trouble().is_some()), (Duration::ZERO, true));
    service.finish(Some(2));
    assert_eq!(resolver.trouble(), None);
}

#[tokio::test(start_paused = true)]
async fn a_failed_lookup_keeps_the_addresses_and_is_reported_while_connections_need_them() {
    let (resolver, service) = with_known_name().await;
    resolver.resolve("store").await.unwrap();
    service.finish(None);
    assert_eq!(resolver.resolve("store").await.unwrap(), address(1));
    assert_eq!(resolver.trouble().unwrap().error.as_deref(), Some("no name server responds"));
    sleep(REPORTED_FOR).await;
    resolver.look_up("store");
    service.finish(None);
    assert_eq!(resolver.trouble(), None, "the host may have been removed");
}

#[tokio::test(start_paused = true)]
async fn the_first_lookup_outlasts_a_caller_with_a_shorter_time_limit() {
    let (resolver, service) = with_known_name().await;
    timeout(2 * SECOND, resolver.resolve("node")).await.expect_err("the name has no address yet");
    service.finish(Some(3));
    assert_eq!(resolver.resolve_with_port("node:9093").await.unwrap(), ["192.0.2.3:9093".parse().unwrap()]);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_name_is_an_error_of_its_caller_and_no_trouble_of_the_resolver() {
    let (resolver, service) = with_known_name().await;
    let (found, ()) = tokio::join!(biased; resolver.resolve("typo"), async { service.finish(None) });
    assert_eq!(found.unwrap_err().to_string(), "could not resolve typo: no name server responds");
    assert_eq!(resolver.trouble(), None);
}

#[tokio::test(start_paused = true)]
async fn slow_name_servers_are_noticed_without_any_new_connection() {
    let (resolver, service) = with_known_name().await;
    timeout(CHECK_INTERVAL + 2 * SECOND, resolver.monitor()).await.expect_err("it never returns");
    assert_eq!(resolver.trouble().unwrap().duration, 2 * SECOND);
    service.finish(Some(1));
}

#[tokio::test]
async fn the_system_resolver_knows_localhost_and_addresses_need_no_lookup() {
    let found = Resolver::system().resolve_with_port("localhost:1").await.unwrap();
    assert!(!found.is_empty() && found.iter().all(|address| address.ip().is_loopback()), "{found:?}");
    let resolver = Resolver::new(Arc::new(Manual::default()));
    assert_eq!(resolver.resolve("[::1]").await.unwrap(), ["::1".parse::<IpAddr>().unwrap()]);
    assert_eq!(resolver.resolve_with_port("[::1]:7").await.unwrap(), ["[::1]:7".parse().unwrap()]);
}
