//! The file of `aquifer acl export` and `aquifer acl import`. Its format is a subset of the format of `aquifer access apply`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use aquifer_kafka_client::{Acl, AclOperation, AclPattern, AclPermission, AclResource};
use serde::{Deserialize, Serialize};

use super::{CLUSTER, permission};

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AclFile {
    acls: Vec<Entry>,
}

/// ACLs that differ only in their operation. Exactly one resource is named.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Entry {
    principal: String,
    operations: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    transactional_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delegation_token: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    #[serde(skip_serializing_if = "Not::not")]
    cluster: bool,
    #[serde(skip_serializing_if = "Not::not")]
    prefixed: bool,
    #[serde(skip_serializing_if = "Not::not")]
    deny: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    host: Option<String>,
}

impl AclFile {
    pub(super) fn new(acls: &[Acl]) -> Self {
        let mut operations = BTreeMap::<Acl, Vec<String>>::new();
        for acl in acls {
            let key = Acl { operation: AclOperation::All, ..acl.clone() };
            operations.entry(key).or_default().push(acl.operation.to_string());
        }
        Self { acls: operations.into_iter().map(|(acl, operations)| Entry::new(acl, operations)).collect() }
    }

    /// JSON with one line for each entry, which suits `diff` and `grep`.
    pub(super) fn text(&self) -> String {
        let line = |entry| format!("\n  {}", serde_json::to_string(entry).expect("texts always encode"));
        format!("{{\"acls\": [{}\n]}}", Vec::from_iter(self.acls.iter().map(line)).join(","))
    }
}

/// The distinct ACLs in a file. Deny ACLs come first, so that an interrupted import does not allow what the file denies.
pub(super) fn parse(text: &str) -> Result<Vec<Acl>, String> {
    let file: AclFile = serde_json::from_str(text).map_err(|error| {
        format!("{error}; expected the output of `aquifer acl export` (for \"users\" and \"absent\", use `aquifer access apply`)")
    })?;
    let mut acls = BTreeSet::new();
    for (number, entry) in (1..).zip(&file.acls) {
        acls.extend(entry.acls().map_err(|reason| format!("entry {number}: {reason}"))?);
    }
    let mut acls = Vec::from_iter(acls);
    acls.sort_by_key(|acl| acl.permission == AclPermission::Allow);
    Ok(acls)
}

impl Entry {
    fn new(acl: Acl, operations: Vec<String>) -> Self {
        let name = |resource| (acl.resource == resource).then(|| acl.name.clone());
        Self {
            principal: acl.principal,
            operations,
            topic: name(AclResource::Topic),
            group: name(AclResource::Group),
            transactional_id: name(AclResource::TransactionalId),
            delegation_token: name(AclResource::DelegationToken),
            user: name(AclResource::User),
            cluster: acl.resource == AclResource::Cluster,
            prefixed: acl.pattern == AclPattern::Prefixed,
            deny: acl.permission == AclPermission::Deny,
            host: Some(acl.host).filter(|host| host != "*"),
        }
    }

    fn acls(&self) -> Result<Vec<Acl>, String> {
        let resources = [
            (AclResource::Topic, self.topic.as_deref()),
            (AclResource::Group, self.group.as_deref()),
            (AclResource::TransactionalId, self.transactional_id.as_deref()),
            (AclResource::DelegationToken, self.delegation_token.as_deref()),
            (AclResource::User, self.user.as_deref()),
            (AclResource::Cluster, self.cluster.then_some(CLUSTER)),
        ];
        let mut named = resources.into_iter().filter_map(|(resource, name)| Some((resource, name?)));
        let (Some((resource, name)), None) = (named.next(), named.next()) else {
            return Err(
                "name exactly one of topic, group, transactional_id, delegation_token, user and cluster"
                    .to_owned(),
            );
        };
        if !self.principal.contains(':') || self.operations.is_empty() {
            return Err("a principal such as User:alice, and at least one operation, are required".to_owned());
        }
        let acl = |text: &String| {
            Ok(Acl {
                resource,
                name: name.to_owned(),
                pattern: if self.prefixed { AclPattern::Prefixed } else { AclPattern::Literal },
                principal: self.principal.clone(),
                host: self.host.clone().unwrap_or_else(|| "*".to_owned()),
                operation: operation(text)?,
                permission: permission(self.deny),
            })
        };
        self.operations.iter().map(acl).collect()
    }
}

/// Also accepts the spelling `DescribeConfigs`, as `aquifer access apply` does.
fn operation(text: &str) -> Result<AclOperation, String> {
    let word = AclOperation::WORDS.iter().find(|word| word.replace('-', "").eq_ignore_ascii_case(text));
    word.copied().unwrap_or(text).parse().map_err(|reason| format!("operation '{text}': {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_acl_survives_an_export() {
        let mut acls = BTreeSet::new();
        for resource in AclResource::WORDS {
            for (number, operation) in AclOperation::WORDS.iter().enumerate() {
                acls.insert(Acl {
                    resource: resource.parse().expect("a resource"),
                    name: CLUSTER.to_owned(),
                    pattern: [AclPattern::Literal, AclPattern::Prefixed][number % 2],
                    principal: "User:CN=\"é\u{9b}\"".to_owned(),
                    host: ["*", "192.0.2.0/24"][number / 2 % 2].to_owned(),
                    operation: operation.parse().expect("an operation"),
                    permission: permission(number % 3 == 0),
                });
            }
        }
        let printed = aquifer_types::printable(&AclFile::new(&Vec::from_iter(acls.clone())).text());
        assert_eq!(parse(&printed).map(BTreeSet::from_iter), Ok(acls));
    }

    #[test]
    fn no_part_of_an_entry_is_ignored() {
        let with = |fields| {
            parse(&format!(
                r#"{{"acls": [{{"principal": "User:a", "operations": ["AlterConfigs"]{fields}}}]}}"#
            ))
        };
        assert!(with(r#", "topic": "t""#).is_ok());
        for fields in ["", r#", "topic": "t", "group": "g""#, r#", "topic": "t", "absent": true"#] {
            assert!(with(fields).is_err(), "{fields}");
        }
    }
}
