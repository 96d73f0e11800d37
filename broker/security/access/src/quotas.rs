//! Determines which quota applies to a client.

use std::collections::HashMap;
use std::net::IpAddr;

use aquifer_image::{Configs, Named, QuotaEntity};

/// The kinds of quota for users and client ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Quota {
    /// Bytes of Produce requests per second.
    Produced,
    /// Bytes of records that consumers get per second.
    Fetched,
    /// Time that a thread works on requests, in percent of one thread.
    ThreadTime,
    /// Partitions that are created or deleted per second.
    Mutations,
}

impl Quota {
    /// All quotas.
    pub const ALL: [Self; 4] = [Self::Produced, Self::Fetched, Self::ThreadTime, Self::Mutations];
    /// The quota of an address: connections that it may open per second.
    pub const CONNECTIONS: &str = "connection_creation_rate";

    /// Kafka's name for it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Produced => "producer_byte_rate",
            Self::Fetched => "consumer_byte_rate",
            Self::ThreadTime => "request_percentage",
            Self::Mutations => "controller_mutation_rate",
        }
    }

    /// The quota of that name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|quota| quota.name() == name)
    }
}

/// The quota that applies to a client.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Limit<'a> {
    /// The allowed rate.
    pub per_second: f64,
    /// The matched user; `None` if all users with the client id share the quota.
    pub user: Option<&'a str>,
    /// The matched client id; `None` if all clients of the user share the quota.
    pub client_id: Option<&'a str>,
}

/// All quotas of a cluster, indexed for lookups by client.
#[derive(Debug, Default)]
pub struct QuotaRules {
    users: HashMap<String, OfUser>,
    default_user: OfUser,
    /// The quotas of client ids, regardless of the user.
    every_user: OfUser,
    addresses: HashMap<IpAddr, f64>,
    default_address: Option<f64>,
}

/// Indexed by [`Quota`].
type Limits = [Option<f64>; Quota::ALL.len()];

#[derive(Debug, Default)]
struct OfUser {
    /// For all clients of the user together.
    together: Limits,
    clients: HashMap<String, Limits>,
    default_client: Limits,
}

impl QuotaRules {
    /// Indexes the quotas from the metadata.
    pub fn of<'a>(quotas: impl IntoIterator<Item = (&'a QuotaEntity, &'a Configs)>) -> Self {
        let mut rules = Self::default();
        for (entity, values) in quotas {
            if let Some(address) = &entity.ip {
                rules.set_address(address, values);
            } else {
                let limits = rules.limits(entity);
                for quota in Quota::ALL {
                    limits[quota as usize] = number(values, quota.name());
                }
            }
        }
        rules
    }

    fn set_address(&mut self, address: &Named, values: &Configs) {
        let limit = number(values, Quota::CONNECTIONS);
        match address {
            Named::Default => self.default_address = limit,
            Named::Name(name) => {
                if let (Ok(ip), Some(limit)) = (name.parse::<IpAddr>(), limit) {
                    self.addresses.insert(ip.to_canonical(), limit);
                }
            }
        }
    }

    fn limits(&mut self, entity: &QuotaEntity) -> &mut Limits {
        let of_user = match &entity.user {
            None => &mut self.every_user,
            Some(Named::Default) => &mut self.default_user,
            Some(Named::Name(user)) => self.users.entry(user.clone()).or_default(),
        };
        match &entity.client_id {
            None => &mut of_user.together,
            Some(Named::Default) => &mut of_user.default_client,
            Some(Named::Name(client)) => of_user.clients.entry(client.clone()).or_default(),
        }
    }

    /// Whether this quota is set for any client.
    pub fn has(&self, quota: Quota) -> bool {
        let all = self.users.values().chain([&self.default_user, &self.every_user]);
        let mut limits = all.flat_map(|of| of.clients.values().chain([&of.together, &of.default_client]));
        limits.any(|limits| limits[quota as usize].is_some())
    }

    /// Finds the quota that applies to a request. As in Kafka, the most specific quota takes precedence:
    ///
    /// | user | client id |
    /// |---|---|
    /// | exact | exact, default, none |
    /// | default | exact, default, none |
    /// | none | exact, default |
    ///
    /// A client without an id has only the quotas of its user.
    pub fn find<'a>(&self, quota: Quota, user: &'a str, client_id: &'a str) -> Option<Limit<'a>> {
        let scopes = [
            (self.users.get(user), Some(user)),
            (Some(&self.default_user), Some(user)),
            (Some(&self.every_user), None),
        ];
        let mut scopes = scopes.into_iter().filter_map(|(of, user)| of.map(|of| (of, user)));
        scopes.find_map(|(of, user)| {
            let limit = |per_second, client_id| Limit { per_second, user, client_id };
            let of_client = (!client_id.is_empty()).then(|| {
                let own = of.clients.get(client_id).and_then(|limits| limits[quota as usize]);
                own.or(of.default_client[quota as usize])
            });
            let of_client = of_client.flatten().map(|per_second| limit(per_second, Some(client_id)));
            of_client.or_else(|| of.together[quota as usize].map(|per_second| limit(per_second, None)))
        })
    }

    /// How many connections an address may open per second.
    pub fn connections(&self, ip: IpAddr) -> Option<f64> {
        self.addresses.get(&ip).copied().or(self.default_address)
    }
}

/// Stored values were validated when they were set.
fn number(values: &Configs, name: &str) -> Option<f64> {
    values.get(name)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> Option<Named> {
        match name {
            "" => None,
            "*" => Some(Named::Default),
            name => Some(Named::Name(name.to_owned())),
        }
    }

    /// Quotas of (user, client id, bytes produced per second); `*` is the default, an empty name none.
    fn rules(quotas: &[(&str, &str, f64)]) -> QuotaRules {
        let quotas: Vec<(QuotaEntity, Configs)> = quotas
            .iter()
            .map(|(user, client, rate)| {
                let entity = QuotaEntity { user: named(user), client_id: named(client), ip: None };
                (entity, Configs::unit(Quota::Produced.name().to_owned(), rate.to_string()))
            })
            .collect();
        QuotaRules::of(quotas.iter().map(|(entity, values)| (entity, values)))
    }

    /// The quota entities in order of precedence, and the clients that share each quota.
    const PRECEDENCE: [(&str, &str, Option<&str>, Option<&str>); 8] = [
        ("ann", "app", Some("ann"), Some("app")),
        ("ann", "*", Some("ann"), Some("app")),
        ("ann", "", Some("ann"), None),
        ("*", "app", Some("ann"), Some("app")),
        ("*", "*", Some("ann"), Some("app")),
        ("*", "", Some("ann"), None),
        ("", "app", None, Some("app")),
        ("", "*", None, Some("app")),
    ];

    #[test]
    fn the_most_specific_quota_counts_in_kafkas_order() {
        for strongest in 0..PRECEDENCE.len() {
            let weaker = PRECEDENCE[strongest..].iter().zip(1..);
            let quotas: Vec<_> =
                weaker.map(|((user, client, ..), rate)| (*user, *client, f64::from(rate))).collect();
            let (.., user, client_id) = PRECEDENCE[strongest];
            let found = rules(&quotas).find(Quota::Produced, "ann", "app");
            assert_eq!(found, Some(Limit { per_second: 1.0, user, client_id }), "{:?}", quotas[0]);
        }
    }

    #[test]
    fn quotas_of_others_do_not_count() {
        let rules = rules(&[("bob", "", 1.0), ("ann", "other", 2.0), ("", "other", 3.0)]);
        assert_eq!(rules.find(Quota::Produced, "ann", "app"), None);
        assert_eq!(rules.find(Quota::Fetched, "bob", "app"), None, "another quota");
        assert!(rules.has(Quota::Produced) && !rules.has(Quota::Fetched));
    }

    #[test]
    fn a_client_without_an_id_has_the_quota_of_its_user() {
        let rules = rules(&[("ann", "*", 1.0), ("*", "", 2.0), ("", "*", 3.0)]);
        let found = rules.find(Quota::Produced, "ann", "");
        assert_eq!(found, Some(Limit { per_second: 2.0, user: Some("ann"), client_id: None }));
    }

    #[test]
    fn an_address_has_its_own_quota_or_the_default() {
        let quota = |name: &str, rate: &str| {
            let entity = QuotaEntity { ip: named(name), ..QuotaEntity::default() };
            (entity, Configs::unit(Quota::CONNECTIONS.to_owned(), rate.to_owned()))
        };
        let quotas = [quota("10.0.0.1", "5"), quota("*", "50")];
        let rules = QuotaRules::of(quotas.iter().map(|(entity, values)| (entity, values)));
        assert_eq!(rules.connections(IpAddr::from([10, 0, 0, 1])), Some(5.0));
        assert_eq!(rules.connections(IpAddr::from([10, 0, 0, 2])), Some(50.0));
    }
}
