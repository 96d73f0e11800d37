//! Which certificates of its issuer a revocation list covers, and for which reasons (RFC 5280, 6.3.3, steps b and d).

use std::collections::BTreeSet;

use x509_parser::extensions::{DistributionPointName, ParsedExtension, ReasonFlags};
use x509_parser::prelude::{CertificateRevocationList, GeneralName, X509Certificate};

use crate::names::ComparableName;

/// One bit for each reason of a revocation. Bit 0 is unused.
pub(crate) const ALL_REASONS: u16 = 0x1fe;

/// The issuing distribution point of a list.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Scope {
    /// `None` if the list is for all distribution points.
    names: Option<BTreeSet<PointName>>,
    has_users: bool,
    has_authorities: bool,
    reasons: u16,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PointName {
    Directory(ComparableName),
    Uri(String),
    Other(String),
}

impl Scope {
    pub(crate) fn of(list: &CertificateRevocationList<'_>) -> Self {
        let stated = list.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::IssuingDistributionPoint(point) => Some(Self {
                names: point
                    .distribution_point
                    .as_ref()
                    .map(|name| full_names(name).iter().map(PointName::of).collect()),
                has_users: !point.only_contains_ca_certs && !point.only_contains_attribute_certs,
                has_authorities: !point.only_contains_user_certs && !point.only_contains_attribute_certs,
                reasons: mask(point.only_some_reasons.as_ref()),
            }),
            _ => None,
        });
        stated.unwrap_or(Self { names: None, has_users: true, has_authorities: true, reasons: ALL_REASONS })
    }

    /// The address of the distribution point, for messages.
    pub(crate) fn uri(&self) -> Option<&str> {
        self.names.iter().flatten().find_map(|name| match name {
            PointName::Uri(uri) => Some(uri.as_str()),
            _ => None,
        })
    }

    /// The reasons for which the list would name a certificate of its issuer.
    pub(crate) fn reasons_for(&self, certificate: &X509Certificate<'_>) -> u16 {
        let has_kind = if certificate.is_ca() { self.has_authorities } else { self.has_users };
        if !has_kind {
            return 0;
        }
        let Some(own) = &self.names else { return self.reasons };
        let matches = |names: &[GeneralName<'_>]| names.iter().any(|name| own.contains(&PointName::of(name)));
        // The issuer's names are an implicit distribution point of every certificate.
        if own.contains(&PointName::Directory(ComparableName::of(certificate.issuer()))) {
            return self.reasons;
        }
        let reasons = certificate.extensions().iter().map(|extension| match extension.parsed_extension() {
            ParsedExtension::IssuerAlternativeName(names) if matches(&names.general_names) => ALL_REASONS,
            ParsedExtension::CRLDistributionPoints(points) => points
                .iter()
                // Only an indirect list can serve a point that names an issuer.
                .filter(|point| point.crl_issuer.is_none())
                .filter(|point| {
                    point.distribution_point.as_ref().is_some_and(|name| matches(full_names(name)))
                })
                .fold(0, |all, point| all | mask(point.reasons.as_ref())),
            _ => 0,
        });
        self.reasons & reasons.fold(0, |all, more| all | more)
    }
}

impl PointName {
    fn of(name: &GeneralName<'_>) -> Self {
        match name {
            GeneralName::DirectoryName(name) => Self::Directory(ComparableName::of(name)),
            GeneralName::URI(uri) => Self::Uri((*uri).to_owned()),
            other => Self::Other(format!("{other:?}")),
        }
    }
}

/// A relative name, which RFC 5280 advises against, matches nothing.
fn full_names<'a>(name: &'a DistributionPointName<'a>) -> &'a [GeneralName<'a>] {
    match name {
        DistributionPointName::FullName(names) => names,
        DistributionPointName::NameRelativeToCRLIssuer(_) => &[],
    }
}

fn mask(reasons: Option<&ReasonFlags>) -> u16 {
    reasons.map_or(ALL_REASONS, |reasons| reasons.flags & ALL_REASONS)
}
