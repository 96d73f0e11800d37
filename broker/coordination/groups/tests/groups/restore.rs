//! Members across a restore or a forced quorum.

use aquifer_groups::{GroupConfig, GroupError, GroupPhase};

use crate::machine::Machine;
use crate::{commit, committed, generation, heartbeat, phase};

#[tokio::test(start_paused = true)]
async fn a_recovery_fences_the_members_from_before_it_and_no_others() {
    let mut machine = Machine::new(12).await;
    let mut node = machine.start(GroupConfig::default()).await;
    for (offset, is_forced) in [(6, true), (7, false), (8, false), (9, true)] {
        let member = generation(&node.groups, [("a", ""), ("b", ""), ("c", "")]).await.remove(0);
        node.stop().await;
        node = machine.restart().await;
        node.groups.commit_offsets(commit(Some(&member), 0..1, offset)).await.expect("committed");

        if is_forced {
            machine.force_quorum(node).await;
        } else {
            machine.restore(node).await;
        }
        node = machine.restart().await;
        let refused = node.groups.commit_offsets(commit(Some(&member), 0..1, 99)).await;
        assert_eq!(refused, Err(GroupError::UnknownMemberId));
        assert_eq!(heartbeat(&node.groups, &member).await, Err(GroupError::UnknownMemberId));
        assert_eq!(phase(&node.groups).await, GroupPhase::Empty);
        assert_eq!(committed(&node.groups).await[0].1, offset);
    }
    node.stop().await;
}
