//! Checks the repository's top-level layout.

use std::collections::BTreeSet;

use aquifer_house::{TOP_LEVEL, expect_none, run};

#[test]
#[ignore = "needs Git and a clone"]
fn the_top_level_is_as_agreed() {
    let tracked = run("git", &["ls-files"]);
    let names: BTreeSet<_> = tracked.lines().filter_map(|path| path.split('/').next()).collect();
    let offences: Vec<_> =
        names.into_iter().filter(|name| !TOP_LEVEL.contains(name)).map(str::to_owned).collect();
    expect_none("not part of the agreed top level", &offences);
}
