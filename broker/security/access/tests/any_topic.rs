//! The check for Write permission on any topic, when resources without ACLs are open to all clients.

use std::net::IpAddr;
use std::sync::Arc;

use aquifer_access::{AclAuthorizer, Authorizer, Operation, Requester, Resource, RulesConfig, acl};
use aquifer_image::{Acl, AlterAcls, Bootstrap, Command, Image};
use aquifer_sasl::Principal;
use aquifer_types::ClusterId;
use uuid::Uuid;

fn writing(principal: &str, topic: &str, permission: i8) -> Acl {
    Acl {
        resource_type: Resource::Topic("").number(),
        resource_name: topic.to_owned(),
        pattern_type: acl::LITERAL,
        principal: principal.to_owned(),
        host: acl::ANY.to_owned(),
        operation: Operation::Write as i8,
        permission,
    }
}

fn ann_may_write_somewhere(add: Vec<Acl>) -> bool {
    let mut image = Image::new();
    let mut commands: Vec<Command> = vec![Bootstrap::new(ClusterId(Uuid::from_u128(1))).into()];
    if !add.is_empty() {
        commands.push(AlterAcls { add, remove: Vec::new() }.into());
    }
    for command in commands {
        image.apply(image.applied().next(), &command).expect("it is valid");
    }
    let image = Arc::new(image);
    let config = RulesConfig { allow_if_none: true, ..RulesConfig::default() };
    let authorizer = AclAuthorizer::new(config, Box::new(move || image.clone()));
    let principal = Principal::user("ann");
    let requester = Requester { principal: &principal, host: IpAddr::from([10, 0, 0, 1]) };
    authorizer.allows_any(requester, Operation::Write, Resource::Topic(acl::ANY))
}

#[test]
fn the_default_allows_some_topic_unless_a_wildcard_acl_covers_all_topics() {
    assert!(ann_may_write_somewhere(Vec::new()));
    assert!(ann_may_write_somewhere(vec![writing("User:bob", "t", acl::ALLOW)]));
    assert!(!ann_may_write_somewhere(vec![writing("User:bob", "*", acl::ALLOW)]));
    assert!(!ann_may_write_somewhere(vec![writing("User:ann", "*", acl::DENY)]));
}
