//! The problems of a link, with their remedies. Pure.

use aquifer_image::LinkStop;
use serde::{Deserialize, Serialize};

use crate::LinkError;

/// Something that keeps a link from working.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The partitions, the group or the task that it concerns.
    pub subject: String,
    /// What has happened.
    pub cause: String,
    /// What the operator can do.
    pub remedy: String,
}

impl Problem {
    /// A failure that the link retries.
    pub(crate) fn of(subject: String, error: &LinkError) -> Self {
        Self { subject, cause: error.to_string(), remedy: error.kind.remedy().to_owned() }
    }
}

impl From<Problem> for String {
    fn from(Problem { subject, cause, remedy }: Problem) -> Self {
        format!("{subject}: {cause}; {remedy}")
    }
}

/// The cause and the remedy of a stop. `is_on_source` says whether the source has the same topic now.
pub(crate) fn explain(link: &str, topic: &str, stop: LinkStop, is_on_source: bool) -> (String, String) {
    let again =
        format!("delete the topic here with `aquifer topic delete {topic}`, and the link copies it again");
    let keep = format!("keep the copy with `aquifer link detach {link} --topics {topic} --force`");
    let resume = format!("`aquifer link resume {link} --topics {topic}`");
    match stop {
        LinkStop::Deleted if is_on_source => (
            "the topic was deleted on the source, and has been undeleted there".to_owned(),
            format!("continue the copy with {resume}"),
        ),
        LinkStop::Deleted => {
            ("the topic was deleted on the source".to_owned(), format!("delete it here too, or {keep}"))
        }
        LinkStop::Recreated => (
            "the topic was deleted and created again on the source".to_owned(),
            format!("{again}, or {keep}"),
        ),
        LinkStop::Truncated(end) => (
            format!(
                "the source has lost or replaced records before offset {end}, for example in an unclean leader election"
            ),
            format!("{again}, or {keep}"),
        ),
        LinkStop::Outrun(first, end) => (
            format!("the source deleted the offsets {first} to {} before they were copied", end - 1),
            format!("continue after them with {resume}, and raise the link's rate or the source's retention"),
        ),
        LinkStop::Overdue => (
            "the copy was behind for longer than delete.retention.ms, so it may lack tombstones".to_owned(),
            format!(
                "{again}; or continue with {resume}, and then compare the clusters with `aquifer link verify`"
            ),
        ),
        LinkStop::Undecided(end) => (
            format!(
                "the copy was behind for longer than delete.retention.ms, so the marker of a transaction before offset {end} may be gone"
            ),
            format!("{again}, or {keep}"),
        ),
        LinkStop::Unreadable(offset) => (
            format!("the source's batch at offset {offset} is damaged"),
            format!(
                "repair the partition on the source, for example by moving its leader, and then run {resume}"
            ),
        ),
        LinkStop::Diverged(offset) => (
            format!(
                "the source's log differs from offset {offset} or later: another client has written to it since the promotion, or it \
                 has lost records"
            ),
            format!(
                "stop any producer that still uses the source, and keep the ACL that denies its writes. This cluster lacks the records \
                 that it has written there, so save them; \
                 then run `aquifer link detach {link} --topics {topic}`. The topic can return to the source only with MirrorMaker"
            ),
        ),
    }
}
