//! Other vendors' S3 stores, and the policy and proxy configurations in `deploy/bare-metal`.

use std::net::SocketAddr;

use aquifer_objects::{Outcome, ProbeReport, S3Options, Secret, StoreOptions, probe};
use aquifer_services::{Ceph, Fault, Minio, Proxy, S3Server, free_port};
use futures::future::try_join_all;
use serde_json::{Value, json};

use crate::suite::{Conditions, Orphans, Subject, open_store, options, pattern, run};

const POLICY: &str = include_str!("../../../../deploy/bare-metal/s3-policy.json");
const NGINX: &str = include_str!("../../../../deploy/bare-metal/store-proxy/nginx.conf");
const HAPROXY: &str = include_str!("../../../../deploy/bare-metal/store-proxy/haproxy.cfg");
/// The proxy's own address in both configurations.
const LISTEN: &str = "192.0.2.10:9000";
/// The bucket and prefix that the policy names.
const URL: &str = "s3://aquifer/cluster-1";
/// The user to whom the policy applies.
const USER: &str = "aquifer";
const ACTIONS: [&str; 8] = [
    "s3:GetObject",
    "s3:PutObject",
    "s3:DeleteObject",
    "s3:AbortMultipartUpload",
    "s3:ListBucket",
    "s3:GetBucketVersioning",
    "s3:GetLifecycleConfiguration",
    "s3:ListBucketMultipartUploads",
];

fn options_for(address: &str, access_key: &str) -> StoreOptions {
    let s3 = S3Options {
        endpoint: Some(format!("http://{address}")),
        access_key: Some(access_key.to_owned()),
        secret_key: Some(Secret::new(S3Server::SECRET_KEY)),
        ..S3Options::default()
    };
    StoreOptions { s3, ..options() }
}

async fn probe_as(address: &str, access_key: &str) -> ProbeReport {
    probe(&open_store(URL, &options_for(address, access_key)).await).await
}

/// Damages the first upload of a process, a later one, and a part.
async fn assert_damage_is_repaired(address: &str) {
    let proxy = Proxy::start(address.parse::<SocketAddr>().expect("an address").port()).await;
    let options = options_for(proxy.endpoint().trim_start_matches("http://"), S3Server::ACCESS_KEY);
    let (store, bytes) = (open_store("s3://aquifer/damage", &options).await, pattern(1, 100_000));
    for key in ["first", "second", "streamed"] {
        proxy.inject(1, "PUT", key, Fault::DamageRequest);
        if key == "streamed" {
            let mut upload = store.upload(key, 0).await.expect("it begins");
            upload.write(bytes.clone()).await.expect("it is buffered");
            upload.finish().await.expect("the part is repeated");
        } else {
            store.put_new(key, vec![bytes.clone()]).await.expect("it is repeated");
        }
        assert!(proxy.heal() == 0 && store.get(key).await.expect("it is there") == bytes, "{key}");
    }
}

async fn assert_conforms(address: &str, conditions: Conditions) {
    let report = probe_as(address, S3Server::ACCESS_KEY).await;
    assert!(report.usable(), "{report}");
    let is_limited =
        |name| report.checks.iter().any(|it| it.name.contains(name) && it.outcome != Outcome::Works);
    assert!(!["checksum", "bucket rules", "size limit"].into_iter().any(is_limited), "{report}");
    assert_damage_is_repaired(address).await;
    let subject = Subject::open(URL, &options_for(address, S3Server::ACCESS_KEY), 1100, Orphans::All).await;
    run(&Subject { conditions, ..subject }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Ceph"]
async fn ceph_conforms() {
    let ceph = Ceph::start().await;
    assert_conforms(&ceph.address(), Conditions::PutOnly).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Garage"]
async fn garage_conforms() {
    let garage = S3Server::garage().await;
    assert_conforms(&garage.address(), Conditions::None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs SeaweedFS"]
async fn seaweedfs_conforms() {
    let seaweedfs = S3Server::seaweedfs().await;
    assert_conforms(&seaweedfs.address(), Conditions::All).await;
}

fn with_gateways(example: &str, ceph: &Ceph, second_port: u16) -> String {
    let settings = example
        .replace("192.0.2.11:7480", &ceph.address())
        .replace("192.0.2.12:7480", &format!("127.0.0.1:{second_port}"));
    assert_eq!(settings.matches("127.0.0.1").count(), 2, "the example has other addresses");
    settings
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Ceph and nginx"]
async fn ceph_conforms_behind_nginx() {
    let (mut ceph, port) = (Ceph::start().await, free_port());
    ceph.add_gateway(port).await;
    let nginx = S3Server::nginx(&with_gateways(NGINX, &ceph, port), LISTEN).await;
    assert_conforms(&nginx.address(), Conditions::PutOnly).await;

    for (limit, is_usable) in [("size 16m;", true), ("size 1m;", false)] {
        let nginx =
            S3Server::nginx(&with_gateways(&NGINX.replace("size 0;", limit), &ceph, port), LISTEN).await;
        let report = probe_as(&nginx.address(), S3Server::ACCESS_KEY).await;
        assert!(
            report.usable() == is_usable && report.to_string().contains("client_max_body_size"),
            "{report}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Ceph and HAProxy"]
async fn ceph_conforms_behind_haproxy_which_removes_a_frozen_gateway() {
    let (mut ceph, port) = (Ceph::start().await, free_port());
    let settings = with_gateways(HAPROXY, &ceph, port);
    let gateway = ceph.add_gateway(port).await;
    let haproxy = S3Server::haproxy(&settings, LISTEN).await;
    assert_conforms(&haproxy.address(), Conditions::PutOnly).await;

    let store = open_store(URL, &options_for(&haproxy.address(), S3Server::ACCESS_KEY)).await;
    let retries_after_writes = async |round: u64| {
        let keys: Vec<String> = (0..8).map(|i| format!("frozen/{round}/{i}")).collect();
        let writes = keys.iter().map(|key| store.put_new(key, vec![pattern(round, 100)]));
        try_join_all(writes).await.expect("the other gateway works");
        store.metrics().retries
    };
    gateway.freeze().expect("the gateway runs");
    let retries = retries_after_writes(1).await;
    assert!(retries > 0, "no request reached the frozen gateway");
    assert_eq!(retries_after_writes(2).await, retries, "the frozen gateway still receives requests");
}

/// The shipped policy, without the action `removed`.
fn policy(removed: Option<&str>) -> Value {
    let mut policy: Value = serde_json::from_str(POLICY).expect("the policy is JSON");
    let statements = policy["Statement"].as_array_mut().expect("a list of statements");
    statements.retain_mut(|statement| match &mut statement["Action"] {
        Value::Array(actions) => {
            actions.retain(|action| action.as_str() != removed);
            true
        }
        action => action.as_str() != removed,
    });
    policy
}

/// The name of one action is a prefix of another, so whole words are compared.
fn named_actions(text: &str) -> Vec<&'static str> {
    let words = || text.split(|c: char| !c.is_alphanumeric() && c != ':').map(|word| word.trim_matches(':'));
    ACTIONS.into_iter().filter(|action| words().any(|word| word == *action)).collect()
}

/// The store allows the action `implied` even if the policy does not.
async fn assert_policy_is_minimal(address: &str, implied: Option<&str>, apply: impl Fn(Value)) {
    let mut wrong = Vec::new();
    for removed in [None].into_iter().chain(ACTIONS.map(Some)) {
        apply(policy(removed));
        let report = probe_as(address, USER).await;
        let problems = report.checks.iter().filter(|check| check.outcome != Outcome::Works);
        let named = named_actions(&format!("{:?}", Vec::from_iter(problems)));
        let is_right = match removed {
            Some(action) if removed != implied => named.contains(&action),
            _ => report.usable() && named.is_empty(),
        };
        if !is_right {
            wrong.push(format!("removed action: {removed:?}\n{report}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn the_policy_suffices_on_minio_and_a_missing_action_is_named() {
    let minio = Minio::start().await.expect("MinIO starts");
    minio.create_bucket("aquifer");
    let apply = |policy: Value| minio.add_user(USER, S3Server::SECRET_KEY, &policy.to_string());
    assert_policy_is_minimal(&format!("127.0.0.1:{}", minio.port()), None, apply).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Ceph"]
async fn the_policy_suffices_on_ceph_and_a_missing_action_is_named() {
    let ceph = Ceph::start().await;
    ceph.add_user(USER, S3Server::SECRET_KEY);
    let apply = |mut policy: Value| {
        for statement in policy["Statement"].as_array_mut().expect("a list of statements") {
            statement["Principal"] = json!({ "AWS": [format!("arn:aws:iam:::user/{USER}")] });
        }
        ceph.set_policy(&policy.to_string());
    };
    // The user who writes an object owns it, and can therefore read it.
    assert_policy_is_minimal(&ceph.address(), Some("s3:GetObject"), apply).await;
}
