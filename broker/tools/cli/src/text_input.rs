//! Text files as editors and shells on Windows save them.

use std::fmt::Display;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";
/// Little-endian and big-endian.
const UTF16_BOMS: [&[u8]; 2] = [b"\xff\xfe", b"\xfe\xff"];

/// Removes the byte order mark from the start of a file. UTF-16, which Windows PowerShell writes by default, is an error.
pub fn without_bom(start: &[u8]) -> Result<&[u8], &'static str> {
    if UTF16_BOMS.iter().any(|mark| start.starts_with(mark)) {
        return Err(
            "the input starts with a UTF-16 byte order mark; save it as UTF-8, or convert it with `iconv -f UTF-16 -t UTF-8`",
        );
    }
    Ok(start.strip_prefix(UTF8_BOM).unwrap_or(start))
}

/// Reads a UTF-8 file, or standard input for `-`.
pub(crate) fn read_text(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = match path.to_str() {
        Some("-") => std::io::stdin().read_to_end(&mut bytes),
        _ => File::open(path).and_then(|mut file| file.read_to_end(&mut bytes)),
    };
    let failed = |reason: &dyn Display| format!("{}: {reason}", path.display());
    read.map_err(|error| failed(&error))?;
    let text = without_bom(&bytes).map_err(|reason| failed(&reason))?;
    std::str::from_utf8(text).map(str::to_owned).map_err(|_| failed(&"the text is not UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_utf8_mark_is_removed_utf16_is_refused_and_other_bytes_are_kept() {
        assert_eq!(without_bom("\u{feff}a\u{feff}".as_bytes()), Ok("a\u{feff}".as_bytes()));
        assert_eq!(without_bom(b"K\xf6ln"), Ok(&b"K\xf6ln"[..]));
        for utf16 in [b"\xff\xfea\0", b"\xfe\xff\0a"] {
            assert!(without_bom(utf16).is_err_and(|reason| reason.contains("UTF-8")));
        }
    }
}
