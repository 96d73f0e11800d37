/// What is shown in place of a credential.
const HIDDEN: &str = "(hidden)";

/// Query parameters with one of these words in their name carry credentials.
const SECRET_WORDS: [&str; 7] = ["pass", "secret", "token", "key", "sig", "credential", "auth"];

/// A URL without its credentials, for logs, errors and DescribeConfigs.
///
/// It works on the text, because URLs that do not parse are the ones that errors quote: a secret key may contain `/`.
pub fn redact_url(url: &str) -> String {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + "://".len()));
    let authority = rest.split('/').next().unwrap_or_default();
    let is_list = rest.contains(',') && rest.contains("://");
    let may_have_credentials = authority.contains([':', '@']) || is_list;
    let (user, rest) = match rest.rfind('@').filter(|_| may_have_credentials) {
        Some(at) => (HIDDEN, &rest[at..]),
        None => ("", rest),
    };
    let Some((location, query)) = rest.split_once('?') else { return [scheme, user, rest].concat() };
    let is_secret = |name: &str| SECRET_WORDS.iter().any(|word| name.to_lowercase().contains(word));
    let parameters = query.split('&').map(|parameter| match parameter.split_once('=') {
        Some((name, _)) if is_secret(name) => format!("{name}={HIDDEN}"),
        _ => parameter.to_owned(),
    });
    format!("{scheme}{user}{location}?{}", parameters.collect::<Vec<_>>().join("&"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_hidden_also_in_urls_that_do_not_parse() {
        for (url, shown) in [
            ("s3://key:hush@bucket/prefix", "s3://(hidden)@bucket/prefix"),
            ("s3://key:hu/s?h @x@bucket", "s3://(hidden)@bucket"),
            ("https://hush@idp/keys", "https://(hidden)@idp/keys"),
            ("http://a/,http://key:hush@b", "http://(hidden)@b"),
            ("key:hush@minio:9000", "(hidden)@minio:9000"),
            ("https://idp/keys?realm=a&api_Key=hush", "https://idp/keys?realm=a&api_Key=(hidden)"),
        ] {
            assert_eq!(redact_url(url), shown);
        }
        for url in ["", "file:///home/ann@corp/store", "http://[::1]:9000/a", "hdfs://ns/a@b"] {
            assert_eq!(redact_url(url), url);
        }
    }
}
