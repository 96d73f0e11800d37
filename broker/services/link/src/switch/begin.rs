//! The checks that precede a switch. The primary accepts writes until all of them have passed.

use std::collections::BTreeSet;

use aquifer_image::{Link, LinkChange, SwitchStage, SwitchStep};

use super::Switches;
use super::demotion::check_level;
use super::role::{self, DemoteRequest, cluster_id};
use crate::reply::{Reply, reply};
use crate::text::{listed, refuse, shortened};
use crate::topics::{Linked, selects};
use crate::view::{QUERY_LIMIT, within};
use crate::{ErrorKind, Result, other, status};

impl Switches {
    /// Begins a switch. One that is in progress is left alone, so that the command can be repeated.
    pub(crate) async fn begin(&self, force: bool, dry_run: bool) -> Result<Reply> {
        let image = self.context.broker.image();
        check_level(&image)?;
        check_is_standby(self.context.link(&image)?)?;
        // A topic that the primary has just created is no obstacle. Any failure shows in the checks below.
        let _ = within(QUERY_LIMIT / 2, self.follow_topics()).await;
        let image = self.context.broker.image();
        let link = self.context.link(&image)?;
        let topics: Vec<_> = image.linked_topics(&link.name).collect();
        if link.switch.is_some() {
            return Ok(reply(&topics, vec!["the switch has already begun".to_owned()]));
        }
        let status = status::collect(&self.reporter).await?;
        let stopped = status.topics.iter().filter(|topic| topic.stopped > 0);
        let mut obstacles: Vec<_> = stopped
            .map(|it| {
                format!(
                    "topic '{}' has stopped partitions; see `aquifer link status {}`",
                    it.topic, link.name
                )
            })
            .collect();
        let mut warnings = status.notices.clone();
        let own = image.topics().filter(|topic| topic.link.is_none() && selects(link, &topic.name));
        let own = listed(own.map(|topic| &topic.name));
        if !own.is_empty() {
            warnings.push(format!(
                "the old primary will also copy these topics, which only this cluster has: {own}"
            ));
        }
        let delays = status.switch_delays(force);
        let applications = status.applications_on_source();
        if dry_run {
            warnings.extend(
                shortened(delays).iter().map(|reason| format!("the switch would wait, because {reason}")),
            );
        } else {
            obstacles.extend(delays);
        }
        if force {
            warnings.extend(shortened(applications));
        } else if !dry_run && !applications.is_empty() {
            obstacles.push("stop these applications, or add --force to switch while they run".to_owned());
        }
        let check = async {
            let request = DemoteRequest { standby: cluster_id(&image), switch: None };
            role::demote(&*self.context.view()?, &link.name, &request).await
        };
        match within(QUERY_LIMIT + QUERY_LIMIT / 2, check).await {
            Ok(demoted) => obstacles.extend(differing_topics(&link.name, &topics, &demoted)),
            Err(reason) if reason.kind == ErrorKind::Unreachable => obstacles.insert(
                0,
                format!("the primary does not respond: {reason}; if it is lost, see `aquifer link failover {} --dry-run`", link.name),
            ),
            Err(reason) => obstacles.insert(0, reason.into()),
        }
        refuse("switched", obstacles)?;
        if !dry_run {
            self.context.change(LinkChange::Switch(SwitchStep::Begin)).await?;
        }
        Ok(reply(&topics, warnings))
    }

    /// Cancels a switch that is not decided yet.
    pub(crate) async fn cancel_on_request(&self) -> Result<Reply> {
        let image = self.context.broker.image();
        let link = self.context.link(&image)?;
        check_is_standby(link)?;
        match link.switch {
            Some(switch) if switch.stage == SwitchStage::Promoting => {
                self.take_step(SwitchStep::End(switch), "this cluster remains the standby").await?;
                Ok(reply(&Vec::from_iter(image.linked_topics(&link.name)), Vec::new()))
            }
            Some(_) => Err(other(
                "the switch is decided, and this cluster is the primary; switch back on the other cluster",
            )),
            None => Err(other(format!("link '{}' is not switching", link.name))),
        }
    }
}

fn check_is_standby(link: &Link) -> Result<()> {
    let reason = if link.failover.is_some() {
        "has failed over, so the two clusters have different records; see docs/operate/standby.md#returning-after-a-failover"
    } else if !link.settings.standby {
        "is not a standby link; make it one with `aquifer link alter --standby`, or use `aquifer link promote`"
    } else if link.switch_stage() == Some(SwitchStage::Demoting) {
        "awaits the result of a switch that was begun on the other cluster; run the command there"
    } else {
        return Ok(());
    };
    Err(other(format!("link '{}' {reason}", link.name)))
}

/// Why the link's topics are not those that the primary would give up.
fn differing_topics(link: &str, topics: &[Linked<'_>], demoted: &[String]) -> Vec<String> {
    let ours: BTreeSet<&str> = topics.iter().map(|(topic, _)| &*topic.name).collect();
    let theirs: BTreeSet<&str> = demoted.iter().map(String::as_str).collect();
    let mut reasons = Vec::new();
    if !theirs.is_subset(&ours) {
        reasons.push(format!(
            "these selected topics of the primary have no copy here; see `aquifer link status {link}`, and let the link's user \
             read them or exclude them: {}",
            listed(theirs.difference(&ours))
        ));
    }
    if !ours.is_subset(&theirs) {
        reasons.push(format!(
            "these copies are no longer selected, or the primary lacks their topics; select them with `aquifer link alter {link}`, \
             or delete them here: {}",
            listed(ours.difference(&theirs))
        ));
    }
    reasons
}
