//! Patterns of names, in which `*` matches any text.

/// Whether a pattern or a plain name matches the whole of `name`.
pub fn matches_pattern(pattern: &str, name: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    name.strip_prefix(prefix)
        .and_then(|name| name.strip_suffix(suffix))
        .and_then(|name| middle.split('*').try_fold(name, |name, part| Some(name.split_once(part)?.1)))
        .is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        for pattern in ["*", "orders-eu", "orders-*", "*-eu", "o*r*-*u", "*orders-eu**"] {
            assert!(matches_pattern(pattern, "orders-eu"), "{pattern}");
        }
        for pattern in ["orders", "orders.*", "*-e", "orders-*-eu", "*eu*orders*"] {
            assert!(!matches_pattern(pattern, "orders-eu"), "{pattern}");
        }
    }
}
