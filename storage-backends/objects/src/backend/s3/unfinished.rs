//! Lists incomplete multipart uploads, which `object_store` cannot do.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use url::form_urlencoded;

use super::http::element;

/// The maximum number of pages per listing, usually of 1000 uploads each. Further uploads wait for the next
/// listing.
const MOST_PAGES: usize = 1000;

#[derive(Debug, PartialEq)]
pub(super) struct UnfinishedUpload {
    pub(super) key: String,
    pub(super) id: String,
    /// SeaweedFS does not report it.
    pub(super) initiated_ms: Option<i64>,
}

/// When this process first listed each upload that has no start time. An upload is at least as old as that.
#[derive(Debug, Default)]
pub(super) struct FirstSeen(BTreeMap<String, i64>);

impl FirstSeen {
    /// Gives every upload of a complete listing a start time, and forgets the uploads that are gone.
    pub(super) fn date(&mut self, uploads: &mut [UnfinishedUpload], now_ms: i64) {
        let known = std::mem::take(&mut self.0);
        for upload in uploads.iter_mut().filter(|upload| upload.initiated_ms.is_none()) {
            let seen_ms = known.get(&upload.id).copied().unwrap_or(now_ms);
            self.0.insert(upload.id.clone(), seen_ms);
            upload.initiated_ms = Some(seen_ms);
        }
    }
}

/// A listing page by page: [`next_page`](Self::next_page) says what to ask for, and
/// [`take_page`](Self::take_page) reads the answer.
#[derive(Debug)]
pub(super) struct Listing<'a> {
    prefix: &'a str,
    /// The last key and upload of the page before; empty for the first one.
    after: Option<(String, String)>,
    pages: usize,
}

impl<'a> Listing<'a> {
    pub(super) fn begin(prefix: &'a str) -> Self {
        Self { prefix, after: Some(Default::default()), pages: 0 }
    }

    /// The query of the next page, or `None` if there is no more.
    pub(super) fn next_page(&self) -> Option<Vec<(&'static str, String)>> {
        let (key, upload) = self.after.as_ref()?;
        // In plain XML a key can have characters that no parser takes.
        let mut query = vec![
            ("encoding-type", "url".to_owned()),
            ("prefix", self.prefix.to_owned()),
            ("uploads", String::new()),
        ];
        if !key.is_empty() {
            query.extend([("key-marker", key.clone()), ("upload-id-marker", upload.clone())]);
        }
        Some(query)
    }

    pub(super) fn take_page(&mut self, xml: &str) -> Vec<UnfinishedUpload> {
        let encoded = element(xml, "EncodingType") == Some("url");
        self.pages += 1;
        let more = element(xml, "IsTruncated") == Some("true") && self.pages < MOST_PAGES;
        let next = Some((text(xml, "NextKeyMarker", encoded), text(xml, "NextUploadIdMarker", false)));
        // A repeated marker ends the listing.
        self.after = next.filter(|next| more && !next.0.is_empty() && Some(next) != self.after.as_ref());
        xml.split("<Upload>").skip(1).filter_map(|upload| unfinished(upload, encoded)).collect()
    }
}

fn unfinished(upload: &str, encoded: bool) -> Option<UnfinishedUpload> {
    let initiated = element(upload, "Initiated").and_then(|time| humantime::parse_rfc3339(time).ok());
    let since = initiated.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    element(upload, "Key")?;
    Some(UnfinishedUpload {
        key: text(upload, "Key", encoded),
        id: element(upload, "UploadId")?.to_owned(),
        initiated_ms: since.and_then(|since| i64::try_from(since.as_millis()).ok()),
    })
}

/// The text of an element, which may be encoded as in a URL's query.
fn text(xml: &str, name: &str, encoded: bool) -> String {
    let text = element(xml, name).unwrap_or_default();
    if !encoded {
        return text.to_owned();
    }
    let pair = format!("={text}");
    form_urlencoded::parse(pair.as_bytes()).next().map(|(_, text)| text.into_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_are_read_page_by_page() {
        let mut listing = Listing::begin("p/");
        assert_eq!(listing.next_page().expect("the first").len(), 3);
        let first = "<?xml version=\"1.0\"?><ListMultipartUploadsResult><Bucket>b</Bucket><EncodingType>url</EncodingType>\
            <NextKeyMarker>p/b%26</NextKeyMarker><NextUploadIdMarker>id-2</NextUploadIdMarker>\
            <IsTruncated>true</IsTruncated>\
            <Upload><Key>p/a%3D1</Key><UploadId>id-1</UploadId><Initiated>1970-01-01T00:00:01.500Z</Initiated></Upload>\
            <Upload><Key>p/b%26</Key></Upload></ListMultipartUploadsResult>";
        let expected = UnfinishedUpload { key: "p/a=1".into(), id: "id-1".into(), initiated_ms: Some(1500) };
        assert_eq!(listing.take_page(first), [expected]);
        let query = listing.next_page().expect("there is more");
        assert!(query.contains(&("key-marker", "p/b&".to_owned())), "{query:?}");
        assert!(query.contains(&("upload-id-marker", "id-2".to_owned())), "{query:?}");
        listing.take_page(first);
        assert_eq!(listing.next_page(), None, "it repeats itself");
    }

    #[test]
    fn an_upload_without_a_start_time_ages_from_its_first_listing() {
        let mut first_seen = FirstSeen::default();
        let mut list = |ids: &[&str], now_ms| {
            let upload = |id| format!("<Upload><Key>k</Key><UploadId>{id}</UploadId></Upload>");
            let mut uploads = Listing::begin("").take_page(&ids.iter().map(upload).collect::<String>());
            first_seen.date(&mut uploads, now_ms);
            uploads.iter().map(|upload| upload.initiated_ms).collect::<Vec<_>>()
        };
        assert_eq!(list(&["a"], 10), [Some(10)]);
        assert_eq!(list(&["a", "b"], 20), [Some(10), Some(20)]);
        assert_eq!(list(&["b"], 30), [Some(20)]);
        assert_eq!(first_seen.0.len(), 1);
    }

    #[test]
    fn a_malformed_listing_has_no_uploads() {
        let mut listing = Listing::begin("");
        assert_eq!(listing.take_page("<html>"), []);
        assert_eq!(listing.next_page(), None);
    }
}
