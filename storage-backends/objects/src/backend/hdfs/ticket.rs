use std::{fs, io};

/// A file of at least this size is not treated as a ticket cache.
const MOST_BYTES: u64 = 1 << 20;
/// The supported file format version, which both MIT and Heimdal write.
const VERSION: &[u8] = &[5, 4];
/// The size of the flags between a credential's times and its lists.
const FLAGS_BYTES: usize = 1 + 4;

/// The expiry of a cache's ticket, in ms since 1970. `None` if the cache is not a file or has no ticket.
///
/// Reads a small local file.
pub(super) fn end_ms(cache: &str) -> Option<i64> {
    let end_s = end_of_ticket(&read(cache).ok()?)?;
    Some(i64::from(end_s) * 1000)
}

/// The principal that a cache belongs to. `hdfs-native` does not accept a cache without it.
pub(super) fn principal(cache: &str) -> Result<String, String> {
    let owner = |file: Vec<u8>| Some(Reader::open(&file)?.1);
    read(cache).and_then(|file| owner(file).ok_or_else(|| io::ErrorKind::InvalidData.into())).map_err(|error| {
        format!(
            "cannot read the principal from {cache}: {error}; create the cache with `kinit -c`, outside /tmp, which the systemd \
             unit hides, or set store.hdfs.principal if the cache is not a file"
        )
    })
}

fn read(cache: &str) -> io::Result<Vec<u8>> {
    let path = cache.strip_prefix("FILE:").unwrap_or(cache);
    if fs::metadata(path)?.len() >= MOST_BYTES {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    fs::read(path)
}

/// The latest expiry of the ticket-granting tickets (`krbtgt/…`), in seconds since 1970.
///
/// The layout is MIT's "credential cache file format": big-endian, every text and list with its length before it.
fn end_of_ticket(file: &[u8]) -> Option<u32> {
    let (mut cache, _) = Reader::open(file)?;
    let mut latest = None;
    // A file that ends within a credential is still being written. Use the complete credentials.
    while let Some((service, end)) = cache.credential() {
        if service.starts_with("krbtgt/") {
            latest = latest.max(Some(end));
        }
    }
    latest
}

/// The unread bytes.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// A reader at the first credential, and the principal of the cache.
    fn open(file: &'a [u8]) -> Option<(Self, String)> {
        let mut cache = Self(file.strip_prefix(VERSION)?);
        let header = cache.number(2)?;
        cache.skip(header)?;
        let owner = cache.principal()?;
        Some((cache, owner))
    }

    /// The name of the service and the expiry of its ticket.
    fn credential(&mut self) -> Option<(String, u32)> {
        self.principal()?; // the client
        let service = self.principal()?;
        self.skip(2)?; // the key's type
        self.text()?; // the key
        self.skip(2 * 4)?; // authenticated at, valid from
        let end = u32::try_from(self.number(4)?).ok()?;
        self.skip(4)?; // renewable till
        self.skip(FLAGS_BYTES)?;
        for _list in ["addresses", "authorization data"] {
            for _ in 0..self.number(4)? {
                self.skip(2)?;
                self.text()?;
            }
        }
        self.text()?; // the ticket
        self.text()?; // a second one
        Some((service, end))
    }

    /// A principal as `name/instance@REALM`.
    fn principal(&mut self) -> Option<String> {
        self.skip(4)?; // its kind
        let components = self.number(4)?;
        let realm = String::from_utf8_lossy(self.text()?);
        let escaped =
            |name| String::from_utf8_lossy(name).replace('\\', r"\\").replace('/', r"\/").replace('@', r"\@");
        let names: Option<Vec<_>> = (0..components).map(|_| self.text().map(escaped)).collect();
        Some(format!("{}@{realm}", names?.join("/")))
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let length = self.number(4)?;
        self.take(length)
    }

    fn number(&mut self, bytes: usize) -> Option<usize> {
        let big_endian = self.take(bytes)?.iter();
        Some(big_endian.fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    fn skip(&mut self, bytes: usize) -> Option<()> {
        self.take(bytes).map(drop)
    }

    fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(bytes)?;
        self.0 = rest;
        Some(taken)
    }
}

#[cfg(test)]
mod tests {
    use aquifer_runtime::{Clock, Random};

    use super::*;
    use crate::StoreOptions;

    fn text(text: &[u8]) -> Vec<u8> {
        [&(text.len() as u32).to_be_bytes()[..], text].concat()
    }

    fn principal(components: &[&[u8]]) -> Vec<u8> {
        let names: Vec<u8> = components.iter().flat_map(|component| text(component)).collect();
        [&[0, 0, 0, 1][..], &(components.len() as u32).to_be_bytes(), &text(b"REALM"), &names].concat()
    }

    fn credential(service: &[u8], end: u32) -> Vec<u8> {
        let list = [&[0, 0, 0, 1, 0, 2][..], &text(b"address")].concat();
        [
            &principal(&[b"alice"])[..],
            &principal(&[service, b"REALM"]),
            &[0, 18],
            &text(b"key"),
            &[0; 8],
            &end.to_be_bytes(),
            &[0; 4],
            &[0; FLAGS_BYTES],
            &list,
            &[0; 4],
            &text(b"ticket"),
            &text(b""),
        ]
        .concat()
    }

    fn cache(credentials: &[Vec<u8>]) -> Vec<u8> {
        let head = [VERSION, &[0, 3], b"tag", &principal(&[b"alice"])].concat();
        [head, credentials.concat()].concat()
    }

    #[test]
    fn the_expiry_is_that_of_the_ticket_granting_ticket() {
        let file = cache(&[credential(b"krbtgt", 500), credential(b"nn", 900), credential(b"krbtgt", 700)]);
        assert_eq!(end_of_ticket(&file), Some(700));
        assert_eq!(end_of_ticket(&cache(&[credential(b"nn", 900)])), None);
    }

    #[test]
    fn a_truncated_ticket_cache_causes_no_panic() {
        let file = cache(&[credential(b"krbtgt", 500), credential(b"krbtgt", 700)]);
        for length in 0..file.len() {
            assert!(end_of_ticket(&file[..length]) < Some(700), "{length}");
        }
        assert_eq!(end_of_ticket(b"no cache at all"), None);
        // Lengths that exceed the input.
        assert_eq!(end_of_ticket(&[5, 4, 0, 0, 0, 0, 0, 1, 255, 255, 255, 255, 0, 0]), None);
    }

    #[tokio::test]
    async fn a_store_opens_with_a_cache_and_without_a_principal() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let name = format!("FILE:{}", file.path().display());
        let mut options = StoreOptions::default();
        options.hdfs.ticket_cache = Some(name.clone());
        let open = || crate::open("hdfs://127.0.0.1:1/a", &options, Clock::system(), Random::seeded(1));
        assert!(open().await.expect_err("the cache is empty").to_string().contains("kinit -c"));
        fs::write(&file, [VERSION, &[0, 0], &principal(&[b"a@b", b"host"])].concat()).expect("written");
        assert_eq!(super::principal(&name).as_deref(), Ok(r"a\@b/host@REALM"));
        open().await.expect("opened");
    }

    #[test]
    fn a_ticket_cache_that_is_not_a_file_has_no_known_expiry() {
        assert_eq!(end_ms("KEYRING:persistent:0"), None);
    }
}
