//! Tests that the invariants hold in all states, and that each planted bug violates the invariant that its
//! rule protects.

use aquifer_model::check::{Verdict, check_all, check_for};
use aquifer_model::{chain, manifest, segment, spool};

fn assert_holds(name: &str, verdict: &Verdict) {
    assert!(verdict.broken.is_empty(), "{name}: {:#?}", verdict.broken);
    assert!(verdict.unreached.is_empty(), "{name} never reaches {:?}", verdict.unreached);
}

#[test]
fn the_end_of_a_segment_covers_every_acknowledged_record() {
    for (name, model) in segment::holding(false) {
        assert_holds(name, &model.check());
    }
}

#[test]
fn acknowledged_records_survive_every_change_of_leader() {
    for (name, model) in chain::holding(false) {
        assert_holds(name, &check_all(model));
    }
}

#[test]
fn a_committed_object_is_always_readable_from_the_spool_or_the_store() {
    for (name, model) in spool::holding(false) {
        assert_holds(name, &check_all(model));
    }
}

#[test]
fn each_bug_of_a_segment_breaks_its_invariant() {
    for (bug, invariant, model) in segment::planted() {
        let verdict = check_for(model, invariant);
        assert!(verdict.history(invariant).is_some(), "{bug:?} does not break {invariant}");
    }
}

#[test]
fn each_bug_of_a_chain_breaks_its_invariant() {
    for (bug, invariant, model) in chain::planted() {
        let verdict = check_for(model, invariant);
        assert!(verdict.history(invariant).is_some(), "{bug:?} does not break {invariant}");
    }
}

#[test]
fn each_bug_of_the_spool_breaks_its_invariant() {
    for (bug, invariant, model) in spool::planted() {
        let verdict = check_for(model, invariant);
        assert!(verdict.history(invariant).is_some(), "{bug:?} does not break {invariant}");
    }
}

#[test]
fn manifests_keep_live_records_and_leak_no_object() {
    for (name, model) in manifest::holding(false) {
        assert_holds(name, &check_all(model));
    }
}

#[test]
fn each_manifest_bug_violates_its_invariant() {
    for (bug, invariant, model) in manifest::planted() {
        let verdict = check_for(model, invariant);
        assert!(verdict.history(invariant).is_some(), "{bug:?} does not violate {invariant}");
    }
}

#[test]
fn every_invariant_has_a_bug_that_breaks_it() {
    let of_segments = segment::planted().into_iter().map(|(_, invariant, _)| invariant);
    let of_chains = chain::planted().into_iter().map(|(_, invariant, _)| invariant);
    let of_spools = spool::planted().into_iter().map(|(_, invariant, _)| invariant);
    let of_manifests = manifest::planted().into_iter().map(|(_, invariant, _)| invariant);
    let broken: Vec<char> = of_segments.chain(of_chains).chain(of_spools).chain(of_manifests).collect();
    for invariant in "PDFVENCHOTLRMSUABXGW".chars() {
        assert!(broken.contains(&invariant), "no planted bug breaks {invariant}");
    }
}

/// A known limit; see `docs/design/durability.md`. If this test fails, that page understates the guarantee.
#[test]
fn a_damaged_last_frame_that_no_other_copy_confirms_is_the_known_limit() {
    let verdict = check_for(segment::limit_of_a_damaged_last_frame(), 'N');
    let history = verdict.history('N').expect("the limit is still there");
    assert!(history.iter().any(|step| step.starts_with("Rot")), "{history:?}");
}

#[test]
fn two_acknowledging_copies_do_not_cover_a_bad_disk_together_with_an_unavailable_node() {
    for model in segment::limits_of_two_acknowledging_copies() {
        let verdict = check_for(model, 'N');
        let history = verdict.history('N').expect("the limit is still there");
        assert!(history.iter().any(|step| step.starts_with("Shorten")), "{history:?}");
    }
}

/// Another known limit: the metadata counts listed holders, and cannot know that one has just lost its copy.
#[test]
fn forgetting_a_dead_spool_replica_before_a_loss_is_noticed_is_the_known_limit() {
    let verdict = check_for(spool::limit_of_forgetting_a_dead_holder(), 'R');
    let history = verdict.history('R').expect("the limit is still there");
    assert!(history.iter().any(|step| step.starts_with("ForgetDead")), "{history:?}");
}
