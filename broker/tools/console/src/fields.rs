use std::str::FromStr;

use url::form_urlencoded;

use crate::format::ungrouped;

/// The fields of a query string or a form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fields(Vec<(String, String)>);

impl Fields {
    pub(crate) fn parse(bytes: &[u8]) -> Self {
        Self(form_urlencoded::parse(bytes).into_owned().collect())
    }

    /// The first value of a name; empty if there is none.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.0.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
    }

    /// All values of a name, as a group of checkboxes sends them.
    pub(crate) fn all(&self, name: &str) -> Vec<&str> {
        self.0.iter().filter(|(known, _)| known == name).map(|(_, value)| value.as_str()).collect()
    }

    /// A trimmed value; `None` if it is empty.
    pub(crate) fn given(&self, name: &str) -> Option<&str> {
        Some(self.text(name).trim()).filter(|value| !value.is_empty())
    }

    /// Parses a keyword, or a number with optional thousands separators; `None` if it is absent or invalid.
    pub(crate) fn read<T: FromStr>(&self, name: &str) -> Option<T> {
        ungrouped(self.given(name)?).parse().ok()
    }
}

/// The URL of a console page with these query fields.
pub(crate) fn link(page: &str, fields: &[(&str, &str)]) -> String {
    let mut address = format!("{}/{page}", crate::PATH);
    if !fields.is_empty() {
        address.push('?');
        address.push_str(&form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish());
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_parameters_round_trip() {
        let name = "a group/with?odd=signs&<b>é";
        let link = link("group", &[("id", name), ("page", "2")]);
        let query = link.strip_prefix("/console/group?").expect("a query");
        assert!(query.bytes().all(|byte| byte.is_ascii() && !b"<>\"' ".contains(&byte)), "{query}");
        let fields = Fields::parse(query.as_bytes());
        assert_eq!((fields.text("id"), fields.read::<usize>("page")), (name, Some(2)));
        assert_eq!(
            (fields.text("absent"), fields.given("absent"), fields.read::<i32>("id")),
            ("", None, None)
        );
    }
}
