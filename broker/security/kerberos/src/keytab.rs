//! Lists the principals in a keytab, for error messages. The Kerberos library reports only that a key is missing.
//!
//! ```text
//!   05 02 │ size │ count, realm, components, type, time, version, key │ size │ …      a negative size is a hole
//! ```

use std::collections::BTreeSet;

/// The principals of a keytab, as `name/host@REALM`; `None` if the file is not a keytab.
pub(crate) fn principals(file: &[u8]) -> Option<BTreeSet<String>> {
    let mut rest = file.strip_prefix(&[5, 2])?;
    let mut found = BTreeSet::new();
    while let Some((size, behind)) = rest.split_first_chunk() {
        let size = i32::from_be_bytes(*size);
        let (entry, behind) = behind.split_at_checked(usize::try_from(size.unsigned_abs()).ok()?)?;
        // Zeros may follow the last entry.
        if size == 0 {
            break;
        }
        if size > 0 {
            found.insert(principal(entry)?);
        }
        rest = behind;
    }
    Some(found)
}

fn principal(entry: &[u8]) -> Option<String> {
    let (count, mut rest) = entry.split_first_chunk()?;
    let mut text = || {
        let (length, behind) = rest.split_first_chunk()?;
        let (text, behind) = behind.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        rest = behind;
        Some(String::from_utf8_lossy(text).into_owned())
    };
    let realm = text()?;
    let components = (0..u16::from_be_bytes(*count)).map(|_| text()).collect::<Option<Vec<_>>>()?;
    Some(format!("{}@{realm}", components.join("/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(realm: &str, components: &[&str]) -> Vec<u8> {
        let text = |text: &str| {
            let length = u16::try_from(text.len()).expect("it is short");
            [&length.to_be_bytes(), text.as_bytes()].concat()
        };
        let count = u16::try_from(components.len()).expect("there are few").to_be_bytes();
        let names = components.iter().flat_map(|component| text(component));
        let body: Vec<u8> = count.into_iter().chain(text(realm)).chain(names).chain([0; 20]).collect();
        [&i32::try_from(body.len()).expect("it is short").to_be_bytes(), &body[..]].concat()
    }

    #[test]
    fn principals_are_listed_once_and_holes_left_out() {
        let mut hole = entry("R", &["gone"]);
        let size = -i32::from_be_bytes(*hole.first_chunk().expect("a size"));
        hole[..4].copy_from_slice(&size.to_be_bytes());
        let kafka = entry("R", &["kafka", "host"]);
        let file = [&[5, 2][..], &kafka, &hole, &kafka, &entry("R", &["ann"]), &[0; 8]].concat();
        let found = principals(&file).expect("it is a keytab");
        assert_eq!(found.into_iter().collect::<Vec<_>>(), ["ann@R", "kafka/host@R"]);
        assert_eq!(principals(&[5, 2]), Some(BTreeSet::new()));
    }

    #[test]
    fn malformed_keytabs_are_rejected() {
        let cut = &[&[5, 2][..], &entry("R", &["ann"])[..9]].concat();
        for wrong in [&b""[..], b"-----BEGIN", &[5, 2, 0, 0, 0, 9, 1], cut] {
            assert_eq!(principals(wrong), None, "{wrong:?}");
        }
    }
}
