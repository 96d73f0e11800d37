//! Checks that the guard agrees with the decoders, and runs the fuzzer briefly.

mod layouts;

use aquifer_fuzz::run::Run;

/// Takes a few seconds in a dev build. The seed is fixed, so that the test does not fail for unrelated
/// changes.
#[test]
fn a_short_run_finds_nothing() {
    let run = Run { seed: 4, first: 0, inputs: 60_000 };
    let tally = run
        .feed(u64::MAX, |_| ())
        .unwrap_or_else(|finding| panic!("input {}: {}", finding.number, finding.message));
    // Inputs that are all refused at the first byte would find nothing either.
    assert!(tally.decoded > 10_000 && tally.refused > 10_000, "{tally}");
    assert!(tally.batches > 500 && tally.decompressed > 500, "{tally}");
    assert!(tally.message_sets > 500 && tally.credentials > 500, "{tally}");
}
