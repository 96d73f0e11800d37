//! Finds out whether a directory is on a device that dm-crypt (LUKS) encrypts.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// A sentence about an existing directory.
pub(super) fn describe(directory: &Path) -> String {
    let device = fs::metadata(directory).map(|found| found.dev()).unwrap_or_default();
    let device = Path::new("/sys/dev/block").join(format!(
        "{}:{}",
        rustix::fs::major(device),
        rustix::fs::minor(device)
    ));
    let state = match device.exists().then(|| is_encrypted(&device)) {
        Some(true) => "is on a device that dm-crypt encrypts",
        Some(false) => {
            "is not on a dm-crypt device, so its files are unencrypted unless the file system or the hardware encrypts them"
        }
        None => "has no single block device, so its encryption is not checked",
    };
    format!("{} {state}", directory.display())
}

/// Whether a device in sysfs is a dm-crypt mapping, or consists only of such mappings, as a logical volume or a RAID array can.
fn is_encrypted(device: &Path) -> bool {
    let uuid = fs::read_to_string(device.join("dm/uuid")).unwrap_or_default();
    // dm-verity and dm-integrity have the same prefix, and encrypt nothing.
    if uuid.starts_with("CRYPT-")
        && !["CRYPT-VERITY", "CRYPT-INTEGRITY", "CRYPT-SUBDEV"].iter().any(|it| uuid.starts_with(it))
    {
        return true;
    }
    let whole = if device.join("partition").exists() { device.join("..") } else { device.to_owned() };
    let mut below = fs::read_dir(whole.join("slaves")).into_iter().flatten().flatten().peekable();
    below.peek().is_some() && below.all(|part| is_encrypted(&part.path()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_encrypted_only_if_all_of_its_parts_are() {
        let volume = tempfile::tempdir().expect("a directory");
        let add = |part: &str, uuid: &str| {
            let mapper = volume.path().join(part).join("dm");
            fs::create_dir_all(&mapper).and_then(|()| fs::write(mapper.join("uuid"), uuid)).expect("written");
            is_encrypted(volume.path())
        };
        assert!(!add("", "LVM-1"));
        assert!(add("slaves/dm-1", "CRYPT-LUKS2-1"));
        assert!(!add("slaves/dm-2", "CRYPT-INTEGRITY-2"));
    }
}
