use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use tokio::time::{Instant, sleep};

/// How long a filesystem may stay busy after its user has ended.
const BUSY_LIMIT: Duration = Duration::from_secs(30);
/// The polling interval for a busy filesystem.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A filesystem of its own: ext4 on a loop device, so that it can be full.
#[derive(Debug)]
pub struct SmallDisk {
    layer: Layer,
    _dir: TempDir,
}

impl SmallDisk {
    /// Creates and mounts the filesystem, which is removed on drop.
    ///
    /// # Errors
    /// Without root or loop devices.
    pub fn mount(bytes: u64) -> Result<Self, String> {
        let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
        let mut layer = Layer::create(dir.path().join("small.image"), dir.path().join("small"), bytes)?;
        layer.mount()?;
        Ok(Self { layer, _dir: dir })
    }

    /// Mounts an image that has a filesystem. The image stays.
    ///
    /// # Errors
    /// Without root or loop devices, or if there is no ext4 in it.
    pub fn mount_image(image: &Path) -> Result<Self, String> {
        let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
        let mounted = dir.path().join("mounted");
        fs::create_dir(&mounted).map_err(|error| error.to_string())?;
        let mut layer = Layer::of(image.to_owned(), mounted);
        layer.mount()?;
        Ok(Self { layer, _dir: dir })
    }

    /// Makes an ext4 in an image.
    ///
    /// # Errors
    /// If that is not possible.
    pub fn format(image: &Path) -> Result<(), String> {
        run(Command::new("mkfs.ext4").args(["-q", "-m", "0", "-b", "4096"]).arg(image)).map(drop)
    }

    /// Where it is mounted.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.layer.mounted
    }

    /// Its block device, as `major:minor`.
    ///
    /// # Panics
    /// If it has none.
    #[must_use]
    pub fn device(&self) -> String {
        let device = self.layer.device.as_deref().expect("it is mounted");
        let name = device.file_name().expect("a device has a name");
        let number = fs::read_to_string(Path::new("/sys/block").join(name).join("dev"));
        number.expect("the kernel tells it").trim().to_owned()
    }

    /// Fills it up to the last block.
    ///
    /// # Panics
    /// If that is not possible.
    pub fn fill(&self) {
        fill(&filler(self.path()), 0);
    }

    /// Makes writes block without an error.
    ///
    /// # Panics
    /// If that is not possible.
    pub fn block_writes(&self) {
        run(Command::new("fsfreeze").arg("--freeze").arg(self.path())).expect("the filesystem can be frozen");
    }

    /// Lets the blocked writes complete.
    ///
    /// # Panics
    /// If it was not silent.
    pub fn resume_writes(&self) {
        run(Command::new("fsfreeze").arg("--unfreeze").arg(self.path())).expect("it was frozen");
    }

    /// Unblocks writes, whether or not they are blocked.
    pub(crate) fn unblock_writes(&self) {
        let _ = run(Command::new("fsfreeze").arg("--unfreeze").arg(self.path()));
    }

    /// Takes the filler away again.
    ///
    /// # Panics
    /// If it is not there.
    pub fn free(&self) {
        fs::remove_file(filler(self.path())).expect("it was filled");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A frozen filesystem cannot be unmounted.
        self.unblock_writes();
    }
}

/// The operations that fail, with the kernel's error for a failed device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failing {
    /// Writes.
    Writes,
    /// Writes reach the device's cache, but syncs fail.
    Syncs,
}

/// A disk that can fail without the device mapper: ext4 on a loop device, whose sparse image is on a
/// filesystem with no space for new blocks.
///
/// ```text
///   Writes:  ext4 ─ loop ─ sparse image ─ full tmpfs                              a write needs a page that is not to be had
///   Syncs:   ext4 ─ loop ─ sparse image ─ ext4 ─ loop ─ sparse image ─ full tmpfs    the page cache between takes the write
/// ```
///
/// Since Linux 6.15, the loop driver reports success for a partial write to the image. Requests are therefore
/// limited to one page, which is written completely or fails.
#[derive(Debug)]
pub struct FailingDisk {
    /// Lowest layer first.
    layers: Vec<Layer>,
    base: PathBuf,
    _dir: TempDir,
}

const MIB: u64 = 1 << 20;

impl FailingDisk {
    /// Creates and mounts an initially healthy disk of `bytes`.
    ///
    /// # Errors
    /// Without root or loop devices.
    pub fn mount(failing: Failing, bytes: u64) -> Result<Self, String> {
        let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
        let base = dir.path().join("base");
        fs::create_dir(&base).map_err(|error| error.to_string())?;
        let size = format!("size={}", bytes + 64 * MIB);
        run(Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&base))?;
        let mut disk = Self { layers: Vec::new(), base: base.clone(), _dir: dir };
        let sizes = match failing {
            Failing::Writes => vec![bytes],
            Failing::Syncs => vec![bytes + 32 * MIB, bytes],
        };
        let mut below = base.clone();
        for (name, size) in ["lower", "upper"].into_iter().zip(sizes) {
            let mut layer = Layer::create(below.join(format!("{name}.image")), base.join(name), size)?;
            layer.mount()?;
            layer.write_by_page()?;
            below = layer.mounted.clone();
            disk.layers.push(layer);
        }
        Ok(disk)
    }

    /// Where it is mounted.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.layers.last().expect("at least one").mounted
    }

    /// Makes writes to blocks that are still zero fail after about `spare` bytes. No write may run during
    /// this call.
    ///
    /// # Panics
    /// If that is not possible.
    pub fn fail_writes(&self, spare: u64) {
        for layer in self.layers.iter().rev() {
            run(&mut Command::new("sync")).expect("sync");
            run(Command::new("fallocate").arg("--dig-holes").arg(&layer.image)).expect("holes are dug");
        }
        fill(&filler(&self.base), spare);
    }

    /// Repairs the disk, as after a reboot: data that was only in caches is lost.
    ///
    /// # Panics
    /// If that is not possible.
    pub async fn repair_disk(&mut self) {
        for layer in self.layers.iter_mut().rev() {
            layer.unmount().await.expect("nobody uses it");
        }
        fs::remove_file(filler(&self.base)).expect("it was broken");
        for layer in &mut self.layers {
            // Only a pass without repairs exits with 0, and shows that the filesystem is consistent.
            let check = || run(Command::new("e2fsck").arg("-fy").arg(&layer.image));
            check().or_else(|_| check()).or_else(|_| check()).expect("the filesystem can be repaired");
            layer.mount().expect("it was mounted before");
        }
    }
}

impl Drop for FailingDisk {
    fn drop(&mut self) {
        while self.layers.pop().is_some() {}
        let _ = run(Command::new("umount").arg("-l").arg(&self.base));
    }
}

/// An ext4 in an image file.
#[derive(Debug)]
struct Layer {
    image: PathBuf,
    mounted: PathBuf,
    device: Option<PathBuf>,
    /// The file and original value of the device's request size limit, to restore for its next user.
    usual_limit: Option<(PathBuf, String)>,
}

impl Layer {
    fn of(image: PathBuf, mounted: PathBuf) -> Self {
        Self { image, mounted, device: None, usual_limit: None }
    }

    fn create(image: PathBuf, mounted: PathBuf, bytes: u64) -> Result<Self, String> {
        let layer = Self::of(image, mounted);
        let made = fs::File::create(&layer.image).and_then(|file| file.set_len(bytes));
        made.and_then(|()| fs::create_dir(&layer.mounted)).map_err(|error| error.to_string())?;
        SmallDisk::format(&layer.image)?;
        Ok(layer)
    }

    fn mount(&mut self) -> Result<(), String> {
        let device = run(Command::new("losetup").args(["--find", "--show"]).arg(&self.image))?;
        let device = PathBuf::from(device.trim());
        self.device = Some(device.clone());
        run(Command::new("mount").arg(&device).arg(&self.mounted)).map(drop)
    }

    /// No request of the device is larger than a page.
    fn write_by_page(&mut self) -> Result<(), String> {
        const PAGE_KIB: &str = "4";
        let name = self.device.as_deref().and_then(Path::file_name).expect("it is mounted");
        let limit = Path::new("/sys/block").join(name).join("queue/max_sectors_kb");
        let usual = fs::read_to_string(&limit).and_then(|usual| fs::write(&limit, PAGE_KIB).map(|()| usual));
        let usual = usual.map_err(|error| format!("{}: {error}", limit.display()))?;
        self.usual_limit = Some((limit, usual));
        Ok(())
    }

    /// The upper loop device may stay busy briefly after it is detached, while a device scanner has it open.
    async fn unmount(&mut self) -> Result<(), String> {
        let start = Instant::now();
        loop {
            match run(Command::new("umount").arg(&self.mounted)) {
                Ok(_) => break,
                Err(error) if start.elapsed() > BUSY_LIMIT => return Err(error),
                Err(_) => sleep(BUSY_POLL_INTERVAL).await,
            }
        }
        // The mount namespace of another test may have a copy of the mount. Removing the mount point unmounts all copies.
        let renewed = fs::remove_dir(&self.mounted).and_then(|()| fs::create_dir(&self.mounted));
        renewed.map_err(|error| format!("{}: {error}", self.mounted.display()))?;
        self.detach()
    }

    fn detach(&mut self) -> Result<(), String> {
        if let Some((limit, usual)) = self.usual_limit.take() {
            fs::write(&limit, usual).map_err(|error| format!("{}: {error}", limit.display()))?;
        }
        match self.device.take() {
            Some(device) => run(Command::new("losetup").arg("--detach").arg(device)).map(drop),
            None => Ok(()),
        }
    }
}

impl Drop for Layer {
    fn drop(&mut self) {
        if self.device.is_some() {
            let _ = run(Command::new("umount").arg("-l").arg(&self.mounted));
            let _ = self.detach();
        }
    }
}

fn filler(dir: &Path) -> PathBuf {
    dir.join("filler")
}

/// Fills a filesystem but for `spare` bytes.
fn fill(filler: &Path, spare: u64) {
    let mut file = fs::File::create(filler).expect("a file can be made");
    for piece in [1 << 20, 4 << 10] {
        let ones = vec![1; piece];
        while file.write_all(&ones).is_ok() {}
    }
    let _ = file.sync_all();
    let length = file.metadata().expect("it is open").len();
    file.set_len(length.saturating_sub(spare)).expect("a file can be cut");
}

pub(crate) fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    let text = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        return Err(format!("{command:?}: {text}"));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    /// Several pages, but below the driver's request limit. A piece is one request unless requests are
    /// limited to pages.
    const PIECE: usize = 128 << 10;
    const PIECES: u64 = 128;

    /// A test disk that loses acknowledged writes would invalidate the tests that use it.
    async fn assert_acknowledged_writes_survive(failing: Failing) {
        let mut disk =
            FailingDisk::mount(failing, 64 * MIB).expect("a failing disk needs root and loop devices");
        let path = disk.path().join("file");
        fs::write(&path, vec![0; PIECE * PIECES as usize]).expect("it is healthy");
        disk.fail_writes(9 * MIB + 123_000);
        let file = fs::File::options().write(true).open(&path).expect("it is there");
        let write =
            |at: u64| file.write_all_at(&vec![7; PIECE], at * PIECE as u64).and_then(|()| file.sync_data());
        let acknowledged = (0..PIECES).take_while(|at| write(*at).is_ok()).count();
        assert!((1..PIECES as usize).contains(&acknowledged), "{acknowledged} pieces shows nothing");
        drop(file);
        disk.repair_disk().await;
        let found = fs::read(&path).expect("it was mended");
        let there = found.iter().take_while(|byte| **byte == 7).count();
        assert!(there >= acknowledged * PIECE, "{there} bytes of {acknowledged} pieces are there");
    }

    #[tokio::test]
    #[ignore = "needs root and loop devices"]
    async fn a_disk_whose_writes_fail_does_not_lie() {
        assert_acknowledged_writes_survive(Failing::Writes).await;
    }

    #[tokio::test]
    #[ignore = "needs root and loop devices"]
    async fn a_disk_whose_syncs_fail_does_not_lie() {
        assert_acknowledged_writes_survive(Failing::Syncs).await;
    }
}
