//! Formats a certificate's subject as Java does, because principal mapping rules expect that format, and compares names.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::net::{Ipv4Addr, Ipv6Addr};

use icu_normalizer::ComposingNormalizerBorrowed;
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, GeneralName, X509Certificate, X509Name};

/// The start and end of a certificate's validity, in seconds since 1970.
pub fn validity(der: &[u8]) -> Option<(i64, i64)> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let validity = certificate.validity();
    Some((validity.not_before.timestamp(), validity.not_after.timestamp()))
}

/// The host names and addresses that a certificate is for.
pub fn hosts(der: &[u8]) -> BTreeSet<String> {
    let Ok((_, certificate)) = X509Certificate::from_der(der) else { return BTreeSet::new() };
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return BTreeSet::new() };
    let names = names.value.general_names.iter().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(address) => match *address {
            [a, b, c, d] => Some(Ipv4Addr::new(*a, *b, *c, *d).to_string()),
            address => Some(Ipv6Addr::from(<[u8; 16]>::try_from(address).ok()?).to_string()),
        },
        _ => None,
    });
    names.collect()
}

/// The subject of a certificate in RFC 2253 form.
pub fn subject(der: &[u8]) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    Some(rfc2253(certificate.subject()))
}

pub(crate) fn rfc2253(name: &X509Name<'_>) -> String {
    let mut parts = Vec::new();
    for rdn in name.iter_rdn() {
        let attributes = rdn.iter().map(|attribute| {
            let id = attribute.attr_type().to_id_string();
            match (short_name(&id), text(attribute)) {
                (Some(name), Some(value)) => format!("{name}={}", escaped(&value)),
                (name, _) => format!("{}=#{}", name.unwrap_or(&id), hex(&tagged(attribute))),
            }
        });
        parts.push(attributes.collect::<Vec<_>>().join("+"));
    }
    // RFC 2253 begins with the last one.
    parts.reverse();
    parts.join(",")
}

/// A name in the form in which RFC 5280, 7.1, compares it: a sequence of sets of attribute types with their prepared values.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ComparableName(Vec<BTreeSet<(String, ComparableValue)>>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ComparableValue {
    Text(String),
    Encoded(Vec<u8>),
}

impl ComparableName {
    pub(crate) fn of(name: &X509Name<'_>) -> Self {
        let comparable = |attribute: &AttributeTypeAndValue<'_>| {
            let value = match text(attribute).or_else(|| universal_text(attribute)) {
                Some(text) => ComparableValue::Text(prepared(&text)),
                None => ComparableValue::Encoded(tagged(attribute)),
            };
            (attribute.attr_type().to_id_string(), value)
        };
        Self(name.iter_rdn().map(|rdn| rdn.iter().map(comparable).collect()).collect())
    }
}

/// Removes the differences that RFC 4518 ignores: invisible characters, case, Unicode composition, and insignificant spaces.
fn prepared(text: &str) -> String {
    let is_invisible = |letter: char| {
        (letter.is_control() && !letter.is_whitespace())
            || matches!(u32::from(letter), 0xad | 0x34f | 0x6dd | 0x70f | 0x1806 | 0x180b..=0x180e | 0x200b..=0x200f)
            || matches!(u32::from(letter), 0x202a..=0x202e | 0x2060..=0x206f | 0xfe00..=0xfe0f | 0xfeff | 0xfff9..=0xfffc)
    };
    let nfkc = ComposingNormalizerBorrowed::new_nfkc();
    // The step through upper case folds letters such as 'ß'.
    let folded = nfkc.normalize(&text.replace(is_invisible, "")).to_uppercase().to_lowercase();
    nfkc.normalize(&folded).split_whitespace().collect::<Vec<_>>().join(" ")
}

fn universal_text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let (Tag::UniversalString, (units, [])) =
        (attribute.attr_value().tag(), attribute.as_slice().as_chunks())
    else {
        return None;
    };
    units.iter().map(|unit| char::from_u32(u32::from_be_bytes(*unit))).collect()
}

/// The value of an attribute, if it has one of the string types that Java prints as text.
fn text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.as_slice();
    match attribute.attr_value().tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String => String::from_utf8(bytes.to_vec()).ok(),
        // Tools write UTF-8 or ISO 8859-1 into these. Java 17 reads the former.
        Tag::T61String | Tag::GeneralString => String::from_utf8(bytes.to_vec())
            .ok()
            .or_else(|| Some(bytes.iter().copied().map(char::from).collect())),
        Tag::BmpString => {
            let (units, []) = bytes.as_chunks() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).map(Result::ok).collect()
        }
        _ => None,
    }
}

/// The attributes that RFC 2253 has names for.
fn short_name(id: &str) -> Option<&'static str> {
    Some(match id {
        "2.5.4.3" => "CN",
        "2.5.4.6" => "C",
        "2.5.4.7" => "L",
        "2.5.4.8" => "ST",
        "2.5.4.10" => "O",
        "2.5.4.11" => "OU",
        "2.5.4.9" => "STREET",
        "0.9.2342.19200300.100.1.25" => "DC",
        "0.9.2342.19200300.100.1.1" => "UID",
        _ => return None,
    })
}

/// A value that has no short name, with its tag and length.
fn tagged(attribute: &AttributeTypeAndValue<'_>) -> Vec<u8> {
    der_value(u8::try_from(attribute.attr_value().tag().0).unwrap_or_default(), attribute.as_slice())
}

/// Tag, length and content in DER.
pub(crate) fn der_value(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut value = vec![tag];
    match content.len() {
        short @ 0..=0x7f => value.push(short as u8),
        long => {
            let length = &long.to_be_bytes()[long.leading_zeros() as usize / 8..];
            value.push(0x80 | length.len() as u8);
            value.extend_from_slice(length);
        }
    }
    value.extend_from_slice(content);
    value
}

fn escaped(value: &str) -> String {
    // Java escapes every blank before the first and after the last other character.
    const BLANKS: [char; 2] = [' ', '\r'];
    let inner = value.len() - value.trim_start_matches(BLANKS).len()..value.trim_end_matches(BLANKS).len();
    let mut text = String::with_capacity(value.len());
    for (at, letter) in value.char_indices() {
        match letter {
            '\0' => text.push_str("\\00"),
            _ if !inner.contains(&at) || ",=+<>#;\"\\".contains(letter) => text.extend(['\\', letter]),
            _ => text.push(letter),
        }
    }
    text
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a String takes every text");
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The name that has only a common name, of this string type.
    fn common_name(tag: u8, value: &[u8]) -> String {
        let attribute = [der_value(0x06, &[0x55, 4, 3]), der_value(tag, value)].concat();
        let name = der_value(0x30, &der_value(0x31, &der_value(0x30, &attribute)));
        rfc2253(&X509Name::from_der(&name).expect("a name").1)
    }

    #[test]
    fn string_types_are_printed_as_java_prints_them() {
        assert_eq!(common_name(0x14, b"svc_orders"), "CN=svc_orders");
        assert_eq!(common_name(0x14, b"K\xf6ln"), "CN=Köln");
        assert_eq!(common_name(0x14, "Köln".as_bytes()), "CN=Köln");
        assert_eq!(common_name(0x1e, b"\0K\0\xf6\x04\x16"), "CN=KöЖ");
        assert_eq!(common_name(0x0c, "Köln".as_bytes()), "CN=Köln");
        assert_eq!(common_name(0x1c, b"\0\0\0a"), "CN=#1c0400000061");
    }

    #[test]
    fn names_are_compared_by_their_prepared_values() {
        let name = |attributes: &[(u8, u8, &[u8])]| {
            let encoded = attributes.iter().flat_map(|(id, tag, value)| {
                der_value(0x30, &[der_value(0x06, &[0x55, 4, *id]), der_value(*tag, value)].concat())
            });
            let name = der_value(0x30, &der_value(0x31, &encoded.collect::<Vec<_>>()));
            ComparableName::of(&X509Name::from_der(&name).expect("a name").1)
        };
        let utf8 = |text: &str| name(&[(3, 0x0c, text.as_bytes())]);
        assert_eq!(utf8("Große Köln"), utf8(" GROS\u{ad}SE \u{a0}Ko\u{308}ln "));
        assert_eq!(utf8("A"), name(&[(3, 0x1c, b"\0\0\0a")]));
        assert_eq!(name(&[(3, 0x0c, b"a"), (97, 0x0c, b"b")]), name(&[(97, 0x13, b"B"), (3, 0x1e, b"\0a")]));
        assert_ne!(utf8("a b"), utf8("ab"));
        assert_ne!(utf8("a"), name(&[(10, 0x0c, b"a")]));
    }

    #[test]
    fn special_characters_are_escaped() {
        assert_eq!(common_name(0x0c, b"  a, b\0  "), r"CN=\ \ a\, b\00\ \ ");
    }
}
