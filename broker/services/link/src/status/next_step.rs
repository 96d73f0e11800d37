//! The operator's next step. Pure.

use aquifer_image::{LinkState, SwitchStage};

use super::{END_TRANSACTIONS, GroupState, LinkStatus, TopicStatus, listed};

impl LinkStatus {
    pub(super) fn next_step(&self) -> String {
        let name = &self.name;
        match self.failover {
            _ if self.topics.iter().any(|it| it.state == LinkState::FailingOver) => {
                "Wait: the failover needs the leaders of all linked partitions, and all group coordinators."
                    .to_owned()
            }
            None => match self.switch {
                Some(switch) => self.next_step_of_switch(switch.stage),
                None => self.next_planned_step(),
            },
            Some(_) if !self.problems.is_empty() => {
                "The source may accept writes. Stop its producers, and resolve the problems above.".to_owned()
            }
            Some(failover) if failover.is_source_fenced => format!(
                "The source is fenced. Save the records that only it has, from the offsets in `promoted_ends` of the JSON status, \
                 and finish with `aquifer link delete {name}`."
            ),
            Some(_) => format!(
                "The source is not fenced yet. Keep the link, which fences it on first contact. If the source is permanently lost, finish with \
                 `aquifer link delete {name}`."
            ),
        }
    }

    fn next_step_of_switch(&self, stage: SwitchStage) -> String {
        let name = &self.name;
        match stage {
            SwitchStage::Promoting => format!(
                "Wait: this cluster copies the last changes, and then becomes the primary. `aquifer link switch {name} --cancel` \
                 cancels the switch."
            ),
            SwitchStage::Promoted => format!(
                "Resolve any problem above. The link ends as soon as the old primary follows this cluster. If the old primary is \
                 permanently lost, finish with `aquifer link delete {name}`."
            ),
            SwitchStage::Demoting => format!(
                "Wait: the topics are read-only until the other cluster reports the result of its switch. If that cluster is lost, \
                 begin with `aquifer link failover {name} --dry-run`."
            ),
        }
    }

    fn next_planned_step(&self) -> String {
        let name = &self.name;
        let topics = |filter: &dyn Fn(&TopicStatus) -> bool| {
            Some(listed(self.topics.iter().filter(|it| filter(it)).map(|it| &it.topic)))
                .filter(|names| !names.is_empty())
        };
        let follows = |topic: &TopicStatus| topic.state == LinkState::Following;
        let consuming: Vec<_> =
            self.groups.iter().filter(|it| it.state == GroupState::OnSource).map(|it| &it.group).collect();
        let change = match self
            .groups
            .iter()
            .any(|it| !matches!(it.state, GroupState::OnSource | GroupState::Idle))
        {
            true => "Change bootstrap.servers to this cluster",
            false => {
                "Import any SCRAM users with `aquifer link import-users`. Then change bootstrap.servers to this cluster"
            }
        };
        if let Some((topic, awaited)) = self.topics.iter().find_map(|topic| Some((topic, topic.waits_for()?)))
        {
            let command = if topic.state == LinkState::Reverting { "revert" } else { "promote" };
            let cancel = if follows(topic) {
                String::new()
            } else {
                format!(" `aquifer link {command} {name} --cancel` cancels the change.")
            };
            format!("Wait: topic '{}' is waiting for {awaited}.{cancel}", topic.topic)
        } else if !self.problems.is_empty() {
            "Resolve the problems above.".to_owned()
        } else if (self.pending_topics != Some(0) && self.topics.is_empty())
            || self.pending_topics > Some(0)
            || topics(&|topic| follows(topic) && !topic.is_current).is_some()
        {
            format!("Wait for the copy. `aquifer link status {name} --wait` shows its progress.")
        } else if self.topics.is_empty() {
            format!(
                "No topic of the source is selected. Change the selection with `aquifer link alter {name} --topics PATTERN`."
            )
        } else if self.settings.standby {
            format!(
                "None; this cluster is a standby. `aquifer link switch {name}` makes it the primary. If the source is lost, begin with \
                 `aquifer link failover {name} --dry-run`."
            )
        } else if topics(&|topic| follows(topic) && topic.identical_ends.is_empty()).is_none()
            && let Some(topics) = topics(&follows)
        {
            format!("Move the clients of {topics} back to the source, or promote the topics again.")
        } else if let Some(topics) =
            topics(&|topic| follows(topic) && self.active_writers(topic).next().is_some())
        {
            let groups = if consuming.is_empty() {
                String::new()
            } else {
                format!(", and the consumers of {}", listed(consuming))
            };
            format!("{change} for the producers of {topics}{groups}.")
        } else if !consuming.is_empty() && self.topics.iter().all(follows) {
            format!("{change} for the consumers of {}. Then promote the topics.", listed(consuming))
        } else if let Some(topic) =
            self.topics.iter().find(|it| follows(it) && !it.open_transactions.is_empty())
        {
            format!("The {}; {END_TRANSACTIONS}.", topic.describe_transactions())
        } else if topics(&follows).is_some() {
            format!(
                "Run `aquifer link verify {name} --source-config FILE --command-config FILE`, and then `aquifer link promote {name} --keep-source-current`."
            )
        } else if !consuming.is_empty() {
            format!("Change bootstrap.servers to this cluster for the consumers of {}.", listed(consuming))
        } else if topics(&|topic| topic.state == LinkState::KeepingCurrent).is_some() {
            format!(
                "Finish with `aquifer link delete {name}`, or return to the source with `aquifer link revert {name}`."
            )
        } else {
            format!("Finish with `aquifer link delete {name}`.")
        }
    }
}
