//! The readers of `aquifer link import-users`: a KRaft metadata log, and the output of `kafka-configs.sh`.

use aquifer_link::tools::ScramExport;
use aquifer_record::{BatchBuilder, Compression, NewRecord};
use rand::Rng;
use rand::rngs::SmallRng;

use crate::mutate::mutate;
use crate::tally::{Tally, peak_bytes};

const KEYS: &str = "salt=c2FsdA==,stored_key=c3RvcmVk,server_key=c2VydmVy,iterations=4096";
/// The memory of a reader, in addition to a multiple of its input.
const FIXED_BYTES: usize = 16 << 10;

/// Reads the same users from both formats, intact or damaged.
///
/// # Panics
/// If a reader panics, exceeds its memory bound, or loses a user of an intact input: a finding.
pub fn feed(random: &mut SmallRng, tally: &mut Tally) {
    let (count, is_intact) = (random.random_range(1..5_u8), random.random_ratio(1, 4));
    let mut damage = |mut bytes: Vec<u8>| {
        if !is_intact && random.random_ratio(1, 3) {
            mutate(&mut bytes, random);
        }
        bytes
    };
    // The CRC of the batch covers the damage in its records, so that the damage is reached.
    let (mut log, mut text) = (BatchBuilder::new(Compression::None), Vec::new());
    for user in b'a'..b'a' + count {
        let removal = vec![1, 22, 0, 2, user, 1, 0];
        let credential = vec![1, 11, 0, 2, user, 1, 2, 7, 2, 8, 2, 9, 0, 0, 16, 0, 0];
        for record in [removal, credential].map(&mut damage) {
            log.push(NewRecord { value: Some(&record), ..NewRecord::default() });
        }
        let line =
            format!("Configs for user-principal 'é {user}' are SCRAM-SHA-256={KEYS},producer_byte_rate=1\n");
        text.extend(damage(line.into_bytes()));
    }
    let (log, text) = (damage(log.build().to_vec()), damage(text));
    let mut check = |bytes: usize, read: &dyn Fn(&mut ScramExport) -> bool| {
        let mut export = ScramExport::default();
        let (is_read, peak) = peak_bytes(|| read(&mut export));
        assert!(peak <= 32 * bytes + FIXED_BYTES, "reading {bytes} bytes took {peak}");
        let found = export.into_users().len();
        assert!(!is_intact || (is_read && found == usize::from(count)), "{found} of {count} users were read");
        tally.credentials += found as u64;
    };
    check(log.len(), &|export| export.read_metadata(log.clone().into(), 0) == Ok(true));
    check(text.len(), &|export| export.read_description(&String::from_utf8_lossy(&text)).is_ok());
}
