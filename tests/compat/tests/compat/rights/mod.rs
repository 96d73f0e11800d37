//! Each API responds to authorized and unauthorized users as Apache Kafka does with the same ACLs.
//!
//! `different.txt` says where Aquifer differs, and why. `recorded/rights.txt` has Kafka's answers.

mod client;
mod cluster;
mod groups;
mod row;
mod shares;
mod streams;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use aquifer_compat::{LIMIT, Node, Target, assert_answers_as_kafka};
use aquifer_services::free_port;
use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{
    ApiVersionsRequest, CreateAclsRequest, CreateDelegationTokenRequest, CreateTopicsRequest,
    DescribeAclsRequest, create_acls_request::AclCreation,
};
use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use client::Client;
use row::Operation::All;
use row::{Right, Row, text};
use topics::topic;

/// The login APIs, which need no permission.
const LOGIN: [i16; 3] = [17, 18, 36];

/// Transient errors from new coordinators, and from metadata that has not propagated yet.
const PASSING: [&str; 4] =
    ["CoordinatorLoadInProgress", "CoordinatorNotAvailable", "NotCoordinator", "ConcurrentTransactions"];

const PASSWORD: &str = "secret";

/// What one user is allowed and denied.
type Rules = BTreeSet<(Right, bool)>;

/// Users by their ACLs. Cases with the same ACLs share a user.
struct Users(BTreeMap<Rules, String>);

impl Users {
    fn of(rows: &[Row]) -> Self {
        let rules: BTreeSet<Rules> = rows.iter().flat_map(askers).map(|(_, rules)| rules).collect();
        Self(rules.into_iter().zip(0..).map(|(rules, number)| (rules, format!("u{number}"))).collect())
    }

    /// The users in the format of the PLAIN login module.
    fn logins(&self) -> String {
        let names = self.0.values().map(String::as_str).chain(["admin"]);
        let users: String = names.map(|name| format!(" user_{name}=\"{PASSWORD}\"")).collect();
        format!("org.apache.kafka.common.security.plain.PlainLoginModule required{users};")
    }

    fn acls(&self) -> Vec<AclCreation> {
        let rules = self.0.iter().flat_map(|(rules, name)| rules.iter().map(move |rule| (name, rule)));
        let acl = |(user, ((operation, resource), allows)): (&String, &(Right, bool))| {
            let (kind, name) = resource.of_acl();
            AclCreation::default()
                .with_resource_type(kind)
                .with_resource_name(text(name))
                .with_resource_pattern_type(3)
                .with_principal(StrBytes::from_string(format!("User:{user}")))
                .with_host(text("*"))
                .with_operation(*operation as i8)
                .with_permission_type(if *allows { 3 } else { 2 })
        };
        rules.map(acl).collect()
    }
}

/// The users that send a request: one without permissions, those that lack only one required permission, and
/// one with exactly the required permissions. That user is last, because its request may change state.
fn askers(row: &Row) -> Vec<(String, Rules)> {
    let everything = row.needs.iter().map(|(_, resource)| ((All, *resource), true));
    let but_one = row.needs.iter().map(|denied| {
        let rules = everything.clone().chain([(*denied, false)]).collect();
        (format!("all but {:?} {:?}", denied.0, denied.1), rules)
    });
    let needed = row.needs.iter().map(|right| (*right, true)).collect::<Rules>();
    let mut askers = vec![("nothing".to_owned(), Rules::new())];
    askers.extend(but_one);
    if !needed.is_empty() {
        askers.push(("what it needs".to_owned(), needed));
    }
    askers
}

/// The resources that the requests refer to.
#[derive(Default)]
struct Named {
    t: Uuid,
    doomed: Uuid,
    token: Bytes,
}

fn rows(named: &Named) -> Vec<Row> {
    let mut rows = topics::rows(named.t, named.doomed);
    rows.extend(groups::rows());
    rows.extend(groups::rows_of_transactions());
    rows.extend(cluster::rows());
    rows.extend(cluster::rows_of_security(&named.token));
    rows.extend(cluster::rows_of_voters());
    rows.extend(groups::rows_of_kafka_4(named.t));
    rows.extend(shares::rows_of_consumers(named.t));
    rows.extend(shares::rows_of_administrators());
    rows.extend(shares::rows_of_brokers(named.t));
    rows.extend(streams::rows());
    rows
}

/// A node on which `User:admin` and unauthenticated clients have all permissions.
async fn start(target: Target, dir: &Path, users: &Users) -> (Node, String) {
    let mut node = Node::prepare_as(target, dir, &[]);
    let secured = format!("127.0.0.1:{}", free_port());
    let advertised = format!("PLAINTEXT://{},SECURED://{secured}", node.bootstrap());
    let (mut listeners, mut protocols) =
        (advertised.clone(), "PLAINTEXT:PLAINTEXT,SECURED:SASL_PLAINTEXT".to_owned());
    if target.is_kafka() {
        listeners.push_str(&format!(",CONTROLLER://127.0.0.1:{}", node.http_port()));
        protocols.push_str(",CONTROLLER:PLAINTEXT");
    }
    node.configure(&[
        ("listeners", &listeners),
        ("advertised.listeners", &advertised),
        ("listener.security.protocol.map", &protocols),
        ("listener.name.secured.sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.secured.plain.sasl.jaas.config", &users.logins()),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:admin;User:ANONYMOUS"),
        ("delegation.token.secret.key", "shared-secret"),
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("share.coordinator.state.topic.min.isr", "1"),
    ]);
    node.start_again().await;
    (node, secured)
}

/// Creates the resources that the requests refer to, and the users' ACLs.
async fn prepare(address: &str, secured: &str, users: &Users) -> Named {
    let mut admin = Client::log_in(secured, "admin", PASSWORD).await;
    let made = ["t", "doomed"].map(|name| {
        CreatableTopic::default().with_name(topic(name)).with_num_partitions(1).with_replication_factor(1)
    });
    let made = CreateTopicsRequest::default().with_topics(made.to_vec()).with_timeout_ms(30_000);
    let made = admin.call(7, &made).await.topics;
    let id =
        |name: &str| made.iter().find(|made| made.name.as_str() == name).expect("it was asked for").topic_id;
    let owner = CreateDelegationTokenRequest::default().with_owner_principal_type(None);
    let token = owner.with_owner_principal_name(None).with_max_lifetime_ms(-1);
    let token = admin.call(3, &token).await;
    assert_eq!(token.error_code, 0, "there are delegation tokens");

    let acls = users.acls();
    let count = acls.len();
    let created = admin.call(3, &CreateAclsRequest::default().with_creations(acls)).await;
    assert!(created.results.iter().all(|created| created.error_code == 0), "{created:?}");
    let all = DescribeAclsRequest::default().with_resource_type_filter(1).with_pattern_type_filter(1);
    let all = all.with_operation(1).with_permission_type(1).with_resource_name_filter(None);
    let all = all.with_principal_filter(None).with_host_filter(None);
    // A Kafka broker applies these changes asynchronously.
    let known = async {
        let mut broker = Client::connect(address).await;
        while broker.call(3, &all).await.resources.iter().map(|one| one.acls.len()).sum::<usize>() < count {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(LIMIT, known).await.expect("the broker learns of all ACLs");
    // Give the coordinators some state to report.
    for row in [
        row::row("", &[], 4, groups::to_find("g", 0)),
        row::row("", &[], 4, groups::to_find("tx", 1)),
        row::row("", &[], 8, groups::to_commit()),
        row::row("", &[], 4, groups::to_begin()),
    ] {
        let answer = settled(&mut admin, &row).await;
        assert!(answer.ends_with("ok"), "{answer}");
    }
    Named { t: id("t"), doomed: id("doomed"), token: token.hmac }
}

/// The answer, once coordinators are ready.
async fn settled(client: &mut Client, row: &Row) -> String {
    let until = Instant::now() + LIMIT;
    loop {
        let answer = timeout(LIMIT, client.ask(&row.call)).await;
        let answer = answer.unwrap_or_else(|_| panic!("{} is not answered", row.what));
        let answer = answer.map_or("closed".to_owned(), |answer| (row.show)(answer, row.call.version));
        if !PASSING.iter().any(|passing| answer.contains(passing)) || Instant::now() > until {
            return answer;
        }
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn each_api_authorizes_each_user_as_kafka_does() {
    let target = Target::chosen();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let users = Users::of(&rows(&Named::default()));
    let (mut node, secured) = start(target, dir.path(), &users).await;
    let rows = rows(&prepare(&node.bootstrap(), &secured, &users).await);

    let (mut clients, mut answers) = (BTreeMap::new(), BTreeMap::new());
    for row in &rows {
        for (who, rules) in askers(row) {
            let user = &users.0[&rules];
            if !clients.contains_key(user) {
                clients.insert(user, Client::log_in(&secured, user, PASSWORD).await);
            }
            let answer = settled(clients.get_mut(user).expect("it came in"), row).await;
            answers.insert(format!("{}, with {who}", row.what), answer);
        }
    }
    let served =
        Client::connect(&node.bootstrap()).await.call(0, &ApiVersionsRequest::default()).await.api_keys;
    node.stop().await;

    if !target.is_kafka() {
        let asked: BTreeSet<i16> = rows.iter().map(|row| row.call.key).chain(LOGIN).collect();
        let forgotten: Vec<_> =
            served.iter().map(|api| api.api_key).filter(|key| !asked.contains(key)).collect();
        assert!(forgotten.is_empty(), "the APIs with the keys {forgotten:?} have no row");
    }
    let on_purpose: Vec<_> =
        include_str!("different.txt").lines().filter_map(|line| line.split_once(" -> ")).collect();
    let lines: Vec<_> = answers.iter().map(|(what, answer)| format!("{what} -> {answer}")).collect();
    assert_answers_as_kafka("rights", &Vec::from_iter(lines.iter().map(String::as_str)), &on_purpose);
}
