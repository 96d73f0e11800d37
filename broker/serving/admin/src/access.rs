//! `aquifer access apply`: applies the users and ACLs that a file declares, and leaves all others unchanged.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use aquifer_access::{AclHost, NewUser, Operation, Resource, SALT_BYTES, acl};
use aquifer_admin_apis::alter_credentials;
use aquifer_audit::{Actor, Audit};
use aquifer_client::MetadataClient;
use aquifer_image::{Acl, AclFilter, AlterAcls, Image, ScramChange, Security};
use aquifer_kafka_client::AclWarnings;
use aquifer_runtime::{Random, blocking};
use aquifer_sasl::ScramMechanism;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};

use super::access_audit::{Change, record};
use super::access_errors::{wrong_entry, wrong_file};
use super::router::{Call, Reply};

/// The broker's metadata client, once it is open.
#[derive(Clone, Default)]
pub struct OpenMetadata(Arc<OnceLock<MetadataClient>>);

impl OpenMetadata {
    /// Enables changes of users and ACLs through this node.
    pub fn set(&self, metadata: MetadataClient) {
        // A node joins its cluster once.
        let _ = self.0.set(metadata);
    }

    pub(super) fn image(&self) -> Option<Arc<Image>> {
        self.0.get().map(MetadataClient::image)
    }
}

/// The users and ACLs that a file declares.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessSpec {
    #[serde(default)]
    users: Vec<UserSpec>,
    #[serde(default)]
    acls: Vec<AclSpec>,
}

/// A SCRAM user that must exist, or must be absent.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct UserSpec {
    name: String,
    password: Option<String>,
    /// Empty means all SCRAM mechanisms.
    #[serde(default)]
    mechanisms: Vec<String>,
    #[serde(default)]
    absent: bool,
}

impl fmt::Debug for UserSpec {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "UserSpec({})", self.name)
    }
}

/// Rules for one resource, one for each operation. Exactly one resource is named.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct AclSpec {
    principal: String,
    operations: Vec<String>,
    topic: Option<String>,
    group: Option<String>,
    transactional_id: Option<String>,
    delegation_token: Option<String>,
    user: Option<String>,
    #[serde(default)]
    cluster: bool,
    /// The resource name is a prefix.
    #[serde(default)]
    prefixed: bool,
    #[serde(default)]
    deny: bool,
    host: Option<String>,
    #[serde(default)]
    absent: bool,
}

/// The changes that were made, or that a preview would make.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// One sentence for each change. Empty if the cluster already matches the file.
    pub changes: Vec<String>,
    /// The declared ACLs that probably have no effect, including those that already exist.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The changes to propose.
#[derive(Debug, Default)]
struct Plan {
    scram: Vec<ScramChange>,
    acls: AlterAcls,
    /// `acls` for the audit log.
    audited: Vec<Change>,
    changes: Changes,
}

impl AccessSpec {
    /// Parses a file. Errors never quote text that may be a secret.
    pub fn read(bytes: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(bytes).map_err(|error| {
            let file = serde_json::from_slice(bytes).unwrap_or_default();
            wrong_entry::<UserSpec>(&file, "users", "name")
                .or_else(|| wrong_entry::<AclSpec>(&file, "acls", "principal"))
                .unwrap_or_else(|| wrong_file(&error))
        })
    }

    /// Computes the changes that make `present` match the file. Takes milliseconds for each password.
    fn plan(&self, present: &Security, mut salt: impl FnMut() -> [u8; SALT_BYTES]) -> Result<Plan, String> {
        let mut plan = Plan::default();
        // Entries that contradict each other would undo each other's change on every run.
        let (mut users, mut acls) = (BTreeMap::new(), BTreeMap::new());
        for user in &self.users {
            let password = user.password.as_ref().filter(|_| !user.absent);
            for mechanism in user.mechanisms()? {
                if *users.entry((&user.name, mechanism as i8)).or_insert(password) != password {
                    return Err(format!(
                        "user '{}' is listed twice with different settings: remove one entry",
                        user.name
                    ));
                }
            }
        }
        for user in &self.users {
            let reported = plan.changes.changes.len();
            user.plan(present, &mut salt, &mut plan)?;
            let unlisted = ScramMechanism::ALL.into_iter().find(|mechanism| {
                !users.contains_key(&(&user.name, *mechanism as i8))
                    && present.scram.contains_key(&(user.name.clone(), *mechanism as i8))
            });
            if let (Some(mechanism), Some(change)) = (unlisted, plan.changes.changes.get_mut(reported)) {
                change.push_str(&format!("; the previous password remains valid for {}", mechanism.name()));
            }
        }
        let mut warnings = AclWarnings::default();
        for entry in &self.acls {
            for acl in entry.rules()? {
                match acls.insert(acl.clone(), entry.absent) {
                    Some(absent) if absent == entry.absent => continue,
                    Some(_) => {
                        let rule = described(&acl);
                        return Err(format!(
                            "the ACL '{rule}' is listed as both present and absent: remove one entry"
                        ));
                    }
                    None => {}
                }
                if !entry.absent {
                    warnings.check(&acl.principal, &acl.resource_name, entry.prefixed);
                }
                if present.acls.contains(&acl) == entry.absent {
                    let done = if entry.absent { "removed" } else { "added" };
                    plan.changes.changes.push(format!("ACL {done}: {}", described(&acl)));
                    plan.audited.push(Change::of_acl(&acl, entry.absent));
                    match entry.absent {
                        true => plan.acls.remove.push(AclFilter::from(acl)),
                        false => plan.acls.add.push(acl),
                    }
                }
            }
        }
        plan.changes.warnings = warnings.messages();
        Ok(plan)
    }
}

impl UserSpec {
    fn plan(
        &self,
        present: &Security,
        salt: &mut impl FnMut() -> [u8; SALT_BYTES],
        plan: &mut Plan,
    ) -> Result<(), String> {
        let name = &self.name;
        if name.is_empty() {
            return Err("a user has an empty name".to_owned());
        }
        for mechanism in self.mechanisms()? {
            let kept = present.scram.get(&(name.clone(), mechanism as i8));
            let change = match (&self.password, self.absent) {
                (_, true) if kept.is_none() => continue,
                (_, true) => ScramChange { user: name.clone(), mechanism: mechanism as i8, keys: None },
                (Some(password), false) if !password.is_empty() => {
                    let user = NewUser::new(mechanism, name.as_str(), password.as_str());
                    if kept.is_some_and(|keys| user.is_kept(keys)) {
                        continue;
                    }
                    user.change(salt())
                }
                _ => return Err(format!("user '{name}' needs a password, or \"absent\": true")),
            };
            let done = if self.absent { "removed" } else { "set" };
            plan.changes.changes.push(format!("user {name}: password for {} {done}", mechanism.name()));
            plan.scram.push(change);
        }
        Ok(())
    }

    fn mechanisms(&self) -> Result<Vec<ScramMechanism>, String> {
        if self.mechanisms.is_empty() {
            return Ok(ScramMechanism::ALL.to_vec());
        }
        let known = |name: &String| {
            let unknown = || {
                format!(
                    "user '{}': the mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512, not '{name}'",
                    self.name
                )
            };
            ScramMechanism::named(name).ok_or_else(unknown)
        };
        self.mechanisms.iter().map(known).collect()
    }
}

impl AclSpec {
    fn rules(&self) -> Result<Vec<Acl>, String> {
        let wrong = |what: &str| Err(format!("an ACL for '{}' {what}", self.principal));
        if self.principal.split_once(':').is_none_or(|(kind, name)| kind.is_empty() || name.is_empty()) {
            return wrong("must have a principal like User:alice");
        }
        let mut named = [
            self.topic.as_deref().map(Resource::Topic),
            self.group.as_deref().map(Resource::Group),
            self.transactional_id.as_deref().map(Resource::TransactionalId),
            self.delegation_token.as_deref().map(Resource::DelegationToken),
            self.user.as_deref().map(Resource::User),
            self.cluster.then_some(Resource::Cluster),
        ]
        .into_iter()
        .flatten();
        let (Some(resource), None) = (named.next(), named.next()) else {
            return wrong(
                "must name exactly one of topic, group, transactional_id, delegation_token, user, cluster",
            );
        };
        if resource.name().is_empty() {
            return wrong("has an empty resource name");
        }
        if self.operations.is_empty() {
            return wrong("needs at least one operation, such as [\"Read\"]");
        }
        // A stored ACL with such a host can still be removed.
        if let (Some(Err(error)), false) = (self.host.as_deref().map(str::parse::<AclHost>), self.absent) {
            return wrong(&format!("is invalid: {error}"));
        }
        let rule = |name: &String| match operation(name) {
            Some(operation) => Ok(Acl {
                resource_type: resource.number(),
                resource_name: resource.name().to_owned(),
                pattern_type: if self.prefixed { acl::PREFIXED } else { acl::LITERAL },
                principal: self.principal.clone(),
                host: self.host.clone().unwrap_or_else(|| acl::ANY.to_owned()),
                operation,
                permission: if self.deny { acl::DENY } else { acl::ALLOW },
            }),
            None => Err(format!(
                "an ACL for '{}' has the unknown operation '{name}'; valid operations are {}",
                self.principal,
                names()
            )),
        };
        self.operations.iter().map(rule).collect()
    }
}

const ALL: &str = "All";

fn operations() -> impl Iterator<Item = Operation> {
    use Operation::*;
    [
        Read,
        Write,
        Create,
        Delete,
        Alter,
        Describe,
        ClusterAction,
        DescribeConfigs,
        AlterConfigs,
        IdempotentWrite,
        CreateTokens,
        DescribeTokens,
        TwoPhaseCommit,
    ]
    .into_iter()
}

fn names() -> String {
    operations().fold(ALL.to_owned(), |names, operation| format!("{names}, {operation:?}"))
}

/// Kafka's number of an operation by its name, also in the spelling that `kafka-acls.sh` lists: `DESCRIBE_CONFIGS`.
fn operation(name: &str) -> Option<i8> {
    let name = name.replace(['_', '-'], "");
    let same = |known: &str| known.eq_ignore_ascii_case(&name);
    let all = same(ALL).then_some(acl::ALL_OPERATIONS);
    all.or_else(|| operations().find(|known| same(&format!("{known:?}"))).map(|known| known as i8))
}

pub(super) fn described(acl: &Acl) -> String {
    let kind = match acl.resource_type {
        2 => "topic",
        3 => "group",
        4 => "cluster",
        5 => "transactional id",
        6 => "delegation token",
        _ => "user",
    };
    let operation = operations().find(|known| *known as i8 == acl.operation);
    let operation = operation.map_or_else(|| ALL.to_owned(), |known| format!("{known:?}"));
    let may = if acl.permission == acl::DENY { "may not" } else { "may" };
    let prefixed = if acl.pattern_type == acl::PREFIXED { "…" } else { "" };
    let host = if acl.host == acl::ANY { String::new() } else { format!(" from {}", acl.host) };
    format!("{} {may} {operation} {kind} {}{prefixed}{host}", acl.principal, acl.resource_name)
}

/// Applies the file in the request body. With `preview`, only reports the changes.
pub(super) async fn answer(
    open: OpenMetadata,
    audit: Audit,
    call: Call,
    preview: bool,
) -> Result<Changes, Reply> {
    let spec =
        AccessSpec::read(call.body()).map_err(|reason| Reply::error(StatusCode::BAD_REQUEST, reason))?;
    let metadata = open.0.get().ok_or_else(|| {
        "this node is not a broker, or has not joined its cluster yet; run the command on a running broker".to_owned()
    })?;
    Ok(apply(metadata, &audit, &call.actor, spec, preview).await?)
}

async fn apply(
    metadata: &MetadataClient,
    audit: &Audit,
    actor: &Actor,
    spec: AccessSpec,
    preview: bool,
) -> Result<Changes, String> {
    let (image, random) = (metadata.image(), Random::from_os());
    let planned = blocking(move || spec.plan(image.security(), || salt(&random))).await;
    let Plan { scram, acls, audited, changes } = planned.map_err(|error| error.to_string())??;
    if preview {
        return Ok(changes);
    }
    let partial =
        if scram.is_empty() { "" } else { "; the users were changed, so apply the file again for the ACLs" };
    if !scram.is_empty() {
        let audited = scram.iter().map(Change::of_credential).collect();
        let revoked =
            |id: &str, owner: &str| record(audit, actor, vec![Change::of_revocation(id, owner)], None);
        let done = alter_credentials(metadata, scram, &revoked).await.map_err(|error| error.to_string());
        record(audit, actor, audited, done.as_ref().err());
        done?;
    }
    if !acls.add.is_empty() || !acls.remove.is_empty() {
        let done = metadata.propose(acls).await.map_err(|error| error.to_string());
        record(audit, actor, audited, done.as_ref().err());
        done.map_err(|error| error + partial)?;
    }
    Ok(changes)
}

/// A random salt for a new SCRAM credential.
pub fn salt(random: &Random) -> [u8; SALT_BYTES] {
    let mut salt = [0; SALT_BYTES];
    salt.chunks_mut(8).for_each(|part| part.copy_from_slice(&random.next_u64().to_be_bytes()));
    salt
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"{
        "users": [{"name": "ann", "password": "hush"}, {"name": "bob", "absent": true}],
        "acls": [
            {"principal": "User:ann", "operations": ["read", "Describe"], "topic": "orders-", "prefixed": true},
            {"principal": "User:bob", "operations": ["All"], "cluster": true, "deny": true, "host": "10.0.0.1"},
            {"principal": "User:bob", "operations": ["All"], "topic": "*", "absent": true}
        ]
    }"#;

    fn plan(text: &str, present: &Security) -> Result<Plan, String> {
        AccessSpec::read(text.as_bytes())?.plan(present, || [1; SALT_BYTES])
    }

    /// Applies a plan to `present`.
    fn apply_plan(plan: Plan, present: &mut Security) -> Vec<String> {
        for ScramChange { user, mechanism, keys } in plan.scram {
            match keys {
                Some(keys) => present.scram.insert((user, mechanism), Arc::new(keys)),
                None => present.scram.remove(&(user, mechanism)),
            };
        }
        for filter in &plan.acls.remove {
            let gone: Vec<Acl> = filter.among(&present.acls).cloned().collect();
            gone.iter().for_each(|acl| drop(present.acls.remove(acl)));
        }
        present.acls.extend(plan.acls.add);
        plan.changes.changes
    }

    #[test]
    fn applying_a_file_is_idempotent_and_keeps_other_entries() {
        let mut present = Security::default();
        let before = r#"{"users": [{"name": "bob", "password": "x", "mechanisms": ["SCRAM-SHA-256"]}, {"name": "eve", "password": "y"}],
                         "acls": [{"principal": "User:bob", "operations": ["All"], "topic": "*"}]}"#;
        apply_plan(plan(before, &present).expect("it is sound"), &mut present);
        let changes = apply_plan(plan(FILE, &present).expect("it is sound"), &mut present);
        assert_eq!(
            changes,
            [
                "user ann: password for SCRAM-SHA-256 set",
                "user ann: password for SCRAM-SHA-512 set",
                "user bob: password for SCRAM-SHA-256 removed",
                "ACL added: User:ann may Read topic orders-…",
                "ACL added: User:ann may Describe topic orders-…",
                "ACL added: User:bob may not All cluster kafka-cluster from 10.0.0.1",
                "ACL removed: User:bob may All topic *",
            ]
        );
        let users: Vec<_> = present.scram.keys().map(|(user, _)| user.as_str()).collect();
        assert_eq!(users, ["ann", "ann", "eve", "eve"]);
        assert_eq!(apply_plan(plan(FILE, &present).expect("it is sound"), &mut present), [""; 0]);
        let other = FILE.replace("hush", "other");
        assert_eq!(plan(&other, &present).expect("it is sound").scram.len(), 2, "another password");
    }

    #[test]
    fn a_rule_may_be_repeated_in_another_spelling_but_not_contradicted() {
        let file = |absent: bool| {
            let rule = |operation, absent| serde_json::json!({"principal": "User:a", "operations": [operation], "topic": "t", "absent": absent});
            serde_json::json!({"acls": [rule("DESCRIBE_CONFIGS", false), rule("DescribeConfigs", absent)]})
                .to_string()
        };
        assert_eq!(plan(&file(false), &Security::default()).expect("it is sound").acls.add.len(), 1);
        let error = plan(&file(true), &Security::default()).expect_err("it contradicts itself");
        assert!(error.contains("both present and absent"), "{error}");
    }

    #[test]
    fn a_host_that_cannot_match_can_be_removed_but_not_added() {
        let with = |host: &str, absent: bool| {
            let rule =
                format!(r#""principal": "User:a", "operations": ["Read"], "topic": "t", "host": "{host}""#);
            plan(&format!(r#"{{"acls": [{{{rule}, "absent": {absent}}}]}}"#), &Security::default())
        };
        assert_eq!(with("10.0.0.0/8", false).expect("a network").acls.add.len(), 1);
        assert!(with("db.example.org", false).expect_err("a name").contains("can never match"));
        with("db.example.org", true).expect("removal is allowed");
    }

    #[test]
    fn errors_do_not_reveal_secrets() {
        for (text, reason) in [
            ("hush", "invalid JSON at line 1"),
            (r#"{"acls": [{"principal": "User:a", "operations": "hush"}]}"#, "expected a list"),
            (
                r#"{"users": [{"name": "a", "password": "hush"}, {"name": "a", "absent": true}]}"#,
                "listed twice",
            ),
            (
                r#"{"users": [{"name": "bob", "password": "hush"}, {"name": "ann", "password": 1234}]}"#,
                r#"entry 2 of "users" ('ann'): the field "password" has the wrong type: expected a string, so put"#,
            ),
            (r#"{"users": ["hush"]}"#, r#"entry 1 of "users" has the wrong type: expected an object"#),
            (r#"{"users": "hush"}"#, "a value has the wrong type: expected a list"),
            (r#"{"users": [{"name": "ann", "passwort": "hush"}]}"#, "unknown field `passwort`"),
            (r#"{"users": [{"name": "ann"}]}"#, "user 'ann' needs a password"),
            (r#"{"users": [{"name": "ann", "password": "hush", "mechanisms": ["MD5"]}]}"#, "not 'MD5'"),
            (r#"{"acls": [{"principal": "ann", "operations": ["Read"], "topic": "t"}]}"#, "like User:alice"),
            (
                r#"{"acls": [{"principal": "User:a", "operations": ["Read"]}]}"#,
                "must name exactly one of topic",
            ),
            (
                r#"{"acls": [{"principal": "User:a", "operations": ["Read"], "topic": "t", "group": "g"}]}"#,
                "must name exactly one of topic",
            ),
            (
                r#"{"acls": [{"principal": "User:a", "operations": ["See"], "topic": "t"}]}"#,
                "valid operations are All, Read",
            ),
        ] {
            let error = plan(text, &Security::default()).expect_err("it is wrong");
            assert!(error.contains(reason), "{error}");
            assert!(!error.contains("hush") && !error.contains("1234"), "{error}");
        }
    }

    #[test]
    fn a_principal_of_another_type_is_stored_and_reported_as_ineffective() {
        let file = r#"{"acls": [{"principal": "Role:ops", "operations": ["Read"], "topic": "t"}]}"#;
        let plan = plan(file, &Security::default()).expect("CreateAcls accepts it too");
        assert_eq!(plan.acls.add[0].principal, "Role:ops");
        assert!(plan.changes.warnings[0].ends_with("match no client: 'Role:ops'"), "{plan:?}");
    }

    #[test]
    fn a_password_that_remains_valid_is_reported() {
        let mut present = Security::default();
        apply_plan(plan(FILE, &present).expect("it is valid"), &mut present);
        let file = r#"{"users": [{"name": "ann", "password": "new", "mechanisms": ["SCRAM-SHA-256"]}]}"#;
        let changes = apply_plan(plan(file, &present).expect("it is valid"), &mut present);
        assert!(changes[0].ends_with("remains valid for SCRAM-SHA-512"), "{changes:?}");
        assert_eq!(plan(file, &present).expect("it is valid").changes, Changes::default());
    }

    #[test]
    fn an_asterisk_that_is_no_wildcard_is_reported_on_every_run() {
        for (fields, reported) in [
            (r#""principal": "User:eve", "topic": "pay*""#, Some("'pay*'")),
            (r#""principal": "User:e*", "topic": "pay""#, Some("'User:e*'")),
            (r#""principal": "User:eve", "group": "*", "prefixed": true"#, Some("'*'")),
            (r#""principal": "User:eve", "topic": "pay*", "absent": true"#, None),
            (r#""principal": "User:*", "topic": "*""#, None),
        ] {
            let file =
                format!(r#"{{"acls": [{{{fields}, "operations": ["Read", "Delete"], "deny": true}}]}}"#);
            let mut present = Security::default();
            for _ in 0..2 {
                let plan = plan(&file, &present).expect("it is valid");
                let names = plan.changes.warnings.iter().filter_map(|warning| warning.rsplit(": ").next());
                assert_eq!(Vec::from_iter(names), reported.as_slice(), "{fields}");
                apply_plan(plan, &mut present);
            }
        }
    }
}
