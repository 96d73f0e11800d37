use aquifer_image::*;

use crate::fixture::Cluster;

fn acl(name: &str) -> Acl {
    Acl {
        resource_type: 2,
        resource_name: name.to_owned(),
        pattern_type: 3,
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: 3,
        permission: 3,
    }
}

fn keys(iterations: u32) -> ScramKeys {
    ScramKeys { salt: vec![1], stored_key: vec![2; 32], server_key: vec![3; 32], iterations }
}

fn scram(user: &str, keys: Option<ScramKeys>) -> AlterScram {
    AlterScram { changes: vec![ScramChange { user: user.to_owned(), mechanism: 1, keys }] }
}

#[test]
fn acls_are_added_and_removed_idempotently() {
    let mut cluster = Cluster::new();
    let add = AlterAcls { add: vec![acl("a"), acl("b")], remove: vec![] };
    cluster.ok(add.clone());
    cluster.ok(add);
    assert_eq!(cluster.image.changed().security, cluster.image.applied());
    cluster.ok(AlterAcls { add: vec![], remove: vec![acl("a").into(), acl("never").into()] });
    assert_eq!(cluster.image.security().acls.iter().collect::<Vec<_>>(), [&acl("b")]);
    let refused = cluster.refused(AlterAcls::default());
    assert!(matches!(refused, Rejection::OutOfLimits { .. }), "{refused:?}");
}

#[test]
fn a_filter_removes_and_returns_the_acls_that_match_when_it_is_applied() {
    let mut cluster = Cluster::new();
    let denies = Acl { permission: 2, ..acl("a") };
    let prefixed = Acl { resource_name: "a".to_owned(), pattern_type: 4, ..acl("a") };
    let all = vec![acl("a"), denies.clone(), prefixed.clone(), acl("b"), acl("*")];
    let any = AclFilter {
        resource_type: AclFilter::ANY,
        resource_name: None,
        pattern_type: AclFilter::ANY,
        principal: None,
        host: None,
        operation: AclFilter::ANY,
        permission: AclFilter::ANY,
    };
    let named = |name: &str, pattern_type| AclFilter {
        resource_type: 2,
        resource_name: Some(name.to_owned()),
        pattern_type,
        ..any.clone()
    };
    let mut removed = |filters: Vec<AclFilter>| {
        cluster.ok(AlterAcls { add: all.clone(), remove: vec![] });
        let Outcome::AclsRemoved { by_filter } = cluster.ok(AlterAcls { add: vec![], remove: filters })
        else {
            panic!("it tells what was removed")
        };
        let left: Vec<Acl> = cluster.image.security().acls.iter().cloned().collect();
        assert!(by_filter.iter().flatten().all(|acl| !left.contains(acl)));
        assert_eq!(
            left.len() + by_filter.iter().flatten().collect::<std::collections::BTreeSet<_>>().len(),
            5
        );
        by_filter
    };
    assert_eq!(removed(vec![acl("a").into()]), [[acl("a")]]);
    assert_eq!(removed(vec![named("a", 3)]), [[denies.clone(), acl("a")]]);
    assert_eq!(removed(vec![named("a", AclFilter::ANY)]), [[denies.clone(), acl("a"), prefixed.clone()]]);
    assert_eq!(removed(vec![named("ab", AclFilter::MATCH)]), [[acl("*"), prefixed.clone()]]);
    assert_eq!(
        removed(vec![AclFilter { permission: 2, ..any.clone() }, named("a", 4)]),
        [[denies], [prefixed]]
    );
    assert_eq!(removed(vec![any.clone(), named("c", 3)]).iter().map(Vec::len).collect::<Vec<_>>(), [5, 0]);
}

#[test]
fn deleting_a_missing_credential_reports_the_user_and_skips_its_other_changes() {
    let mut cluster = Cluster::new();
    cluster.ok(scram("alice", Some(keys(4096))));
    let change = |user: &str, mechanism, keys| ScramChange { user: user.to_owned(), mechanism, keys };
    let changes = vec![change("alice", 1, None), change("bob", 2, None), change("bob", 1, Some(keys(4096)))];
    let outcome = cluster.ok(AlterScram { changes });
    assert_eq!(outcome, Outcome::ScramAltered { unknown: vec!["bob".to_owned()] });
    assert!(cluster.image.security().scram.is_empty());
}

#[test]
fn a_cluster_begins_with_its_first_users() {
    let credentials = scram("admin", Some(keys(4096))).changes;
    let cluster_id = aquifer_types::ClusterId(uuid::Uuid::from_u128(7));
    let mut image = Image::new();
    let bootstrap = Bootstrap { credentials, ..Bootstrap::new(cluster_id) };
    image.apply(image.applied().next(), &bootstrap.into()).expect("it is valid");
    assert_eq!(image.security().scram.keys().collect::<Vec<_>>(), [&("admin".to_owned(), 1)]);
    assert_eq!(image.changed().security, image.applied());
}

#[test]
fn a_password_is_kept_for_each_mechanism_and_never_shown() {
    let mut cluster = Cluster::new();
    let command = scram("alice", Some(keys(4096)));
    assert!(!format!("{command:?}").contains("[3, 3"), "{command:?}");
    cluster.ok(command);
    cluster.ok(scram("alice", Some(keys(8192))));
    let kept = |cluster: &Cluster| {
        cluster.image.security().scram.get(&("alice".to_owned(), 1)).map(|keys| keys.iterations)
    };
    assert_eq!(kept(&cluster), Some(8192));
    cluster.ok(scram("alice", None));
    assert_eq!(kept(&cluster), None);
}

fn token(until_ms: i64) -> DelegationToken {
    DelegationToken {
        owner: "alice".to_owned(),
        requester: "bob".to_owned(),
        renewers: vec!["carol".to_owned()],
        issued_ms: 1,
        latest_ms: 9,
        until_ms,
    }
}

#[test]
fn a_renewal_does_not_revive_a_removed_token() {
    let mut cluster = Cluster::new();
    let id = || "t".to_owned();
    let mut change = |change| {
        cluster.ok(AlterTokens { changes: vec![change] });
        cluster.image.security().tokens.get("t").map(|token| token.until_ms)
    };
    assert_eq!(change(TokenChange::Issue { id: id(), token: token(5) }), Some(5));
    assert_eq!(change(TokenChange::EndAt { id: id(), until_ms: 7 }), Some(7));
    assert_eq!(change(TokenChange::Remove { id: id() }), None);
    assert_eq!(change(TokenChange::EndAt { id: id(), until_ms: 8 }), None);
    assert_eq!(change(TokenChange::Remove { id: id() }), None);
}

#[test]
fn an_entity_without_quotas_is_forgotten() {
    let mut cluster = Cluster::new();
    let entity = QuotaEntity { user: Some(Named::Default), ..QuotaEntity::default() };
    let set = |value: Option<&str>| {
        let values = vec![("producer_byte_rate".to_owned(), value.map(str::to_owned))];
        AlterQuotas { changes: vec![QuotaChange { entity: entity.clone(), values }] }
    };
    cluster.ok(set(Some("1024.5")));
    assert_eq!(cluster.image.security().quotas[&entity]["producer_byte_rate"], "1024.5");
    cluster.ok(set(None));
    assert!(cluster.image.security().quotas.is_empty());
}

#[test]
fn acl_changes_need_their_feature_level() {
    let mut cluster = Cluster::of_first_release();
    let refused = cluster.refused(AlterAcls { add: vec![acl("a")], remove: vec![] });
    assert!(matches!(refused, Rejection::LevelTooLow { .. }), "{refused:?}");
}

#[test]
fn acls_credentials_quotas_and_tokens_survive_a_snapshot() {
    let mut cluster = Cluster::new();
    cluster.ok(AlterAcls { add: vec![acl("a")], remove: vec![] });
    cluster.ok(scram("alice", Some(keys(4096))));
    let entity = QuotaEntity { ip: Some(Named::Name("10.0.0.1".to_owned())), ..QuotaEntity::default() };
    let values = vec![("connection_creation_rate".to_owned(), Some("0.1".to_owned()))];
    cluster.ok(AlterQuotas { changes: vec![QuotaChange { entity, values }] });
    cluster.ok(AlterTokens { changes: vec![TokenChange::Issue { id: "t".to_owned(), token: token(5) }] });
    let read = decode_snapshot(&encode_snapshot(&cluster.image));
    assert_eq!(read.expect("it was just written"), cluster.image);
}
