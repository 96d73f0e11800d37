//! The form in which the names of a directory's groups are compared.

use crate::fold_case;

/// The attribute types of RFC 4514, section 3, with their other names.
const TYPES: [[&str; 3]; 9] = [
    ["cn", "commonname", "2.5.4.3"],
    ["c", "countryname", "2.5.4.6"],
    ["l", "localityname", "2.5.4.7"],
    ["st", "stateorprovincename", "2.5.4.8"],
    ["street", "streetaddress", "2.5.4.9"],
    ["o", "organizationname", "2.5.4.10"],
    ["ou", "organizationalunitname", "2.5.4.11"],
    ["uid", "userid", "0.9.2342.19200300.100.1.1"],
    ["dc", "domaincomponent", "0.9.2342.19200300.100.1.25"],
];

/// One spelling for all spellings of a distinguished name (RFC 4514), or of a short name.
pub fn fold_group(name: &str) -> String {
    let relative_name = |text| {
        let mut pairs = split(text, '+').map(pair).collect::<Option<Vec<_>>>()?;
        pairs.sort();
        Some(pairs.join("+"))
    };
    let parts: Option<Vec<_>> = split(name, ',').map(relative_name).collect();
    parts.map_or_else(|| fold_value(name), |parts| parts.join(","))
}

/// Letter case and repeated spaces are insignificant (RFC 4518). OpenLDAP distinguishes other white space.
fn fold_value(value: &str) -> String {
    fold_case(&value.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" "))
}

/// Splits at the separators that are not escaped.
fn split(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut is_escaped = false;
    text.split(move |letter| {
        let separates = letter == separator && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        separates
    })
}

fn pair(text: &str) -> Option<String> {
    let (attribute, value) = text.split_once('=')?;
    let attribute = fold_value(attribute);
    let known = TYPES.iter().find(|names| names.contains(&attribute.as_str()));
    let mut folded = format!("{}=", known.map_or(attribute.as_str(), |names| names[0]));
    for (at, letter) in fold_value(&unescape(value)?).char_indices() {
        if "\"+,;<>\\".contains(letter) || (at == 0 && letter == '#') {
            folded.push('\\');
        }
        folded.push(letter);
    }
    Some(folded)
}

fn unescape(value: &str) -> Option<String> {
    let (mut bytes, mut plain) = (value.bytes(), Vec::new());
    let digit = |byte| char::from(byte).to_digit(16);
    while let Some(mut byte) = bytes.next() {
        if byte == b'\\' {
            byte = bytes.next()?;
            if let Some(high) = digit(byte) {
                byte = (high * 16 + digit(bytes.next()?)?) as u8;
            }
        }
        plain.push(byte);
    }
    String::from_utf8(plain).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spellings_of_one_name_are_equal_and_different_names_are_not() {
        for (name, folded) in [
            (r"CN=Extern\2C  X , OU = Groups", r"cn=extern\, x,ou=groups"),
            (r"2.5.4.3=M\C3\9Cller,domainComponent=org", "cn=müller,dc=org"),
            ("ou=b+cn=a,dc=org", "cn=a+ou=b,dc=org"),
            (r"cn=a\2Cou\3Db", r"cn=a\,ou=b"),
            (r"cn=a\5C, ou=b", r"cn=a\\,ou=b"),
            (r"cn=\23a\2Bb", r"cn=\#a\+b"),
            (r"cn=a\09", "cn=a\t"),
            ("\u{212a}İẞᲐȺ ÄЖȘ", "\u{212a}İẞᲐȺ äжș"),
            ("ΠΕΛΆΤΕΣ ΣΑΣ", "πελάτες σας"),
            ("Extern,  X", "extern, x"),
            (r"cn=a\", r"cn=a\"),
            (r"cn=\ff", r"cn=\ff"),
        ] {
            assert_eq!([fold_group(name), fold_group(folded)], [folded; 2]);
        }
    }
}
