//! A copy that lags behind its source, which the clients must not notice.

use std::time::Duration;

use aquifer_image::{Image, LinkSettings};
use aquifer_kafka_client::{
    At, ClientError, Compression, NewTopic, ProducedRecord, Producer, TopicPartition,
};
use aquifer_link::Operation;
use tokio::time::{Instant, sleep};

use super::clients::Clients;
use super::{LINK, Operator, POLL, PROGRESS, RATE, STEP_LIMIT, Violation};
use crate::clients::TOPIC;
use crate::world::{NOON_MS, World};

const END: &str = "an end offset covers every record that was acknowledged before the query";
const CURRENT_FIRST: &str = "the copy of history does not delay current partitions";

/// Less than the clients write.
pub(super) const LOW_RATE: u64 = 500;
/// A source that is unavailable for much longer counts as lost, and the ends are then those of the copy.
const LAG_TIME: Duration = Duration::from_secs(8);
const HISTORY_TOPIC: &str = "archive";
const HISTORY_PARTITIONS: i32 = 6;
const HISTORY_RATE: u64 = 3_000;
/// At that rate, each batch takes longer than [`MAX_DELAY`].
const HISTORY_BATCH_BYTES: usize = 20_000;
const MAX_DELAY: Duration = Duration::from_secs(4);

impl Operator<'_> {
    /// Lets the copy fall behind the clients for a while, and queries its ends.
    pub(super) async fn lag(&self, clients: &Clients<'_>) {
        let deadline = Instant::now() + LAG_TIME;
        let query = async {
            self.alter(LOW_RATE, &[HISTORY_TOPIC]).await;
            for place in clients.places().iter().cycle() {
                sleep(5 * POLL).await;
                self.check_end(clients, place).await;
            }
        };
        let _ = tokio::time::timeout_at(deadline, query).await;
        self.alter(RATE, &[HISTORY_TOPIC]).await;
    }

    async fn check_end(&self, clients: &Clients<'_>, place: &TopicPartition) {
        // On any cluster, a leader that was replaced without noticing reports an old end.
        if !knows_leader(self.source, place.partition) {
            return;
        }
        let last = clients.last_acknowledged(place.partition);
        if let Ok(ends) = clients.local().offsets(std::slice::from_ref(place), At::End).await
            && Some(ends[place]) <= last
        {
            self.local.trace.violation(END, format_args!("{ends:?} lacks the offset {last:?}"));
        }
    }

    /// Adds a topic with history, while records are written to the current one.
    pub(super) async fn check_priority(&self, clients: &Clients<'_>) -> Result<(), Violation> {
        let failed = |error: ClientError| (PROGRESS, error.to_string());
        write_history(clients).await.map_err(failed)?;
        self.alter(HISTORY_RATE, &[]).await;
        let (places, began) = (clients.places(), Instant::now());
        while began.elapsed() < 2 * LAG_TIME {
            clients.write_once().await.map_err(|text| (PROGRESS, text))?;
            let ends = clients.source().offsets(&places, At::End).await.map_err(failed)?;
            sleep(MAX_DELAY).await;
            let copied = clients.local().offsets(&places, At::CopiedEnd).await.map_err(failed)?;
            if places.iter().any(|place| copied[place] < ends[place]) {
                return Err((CURRENT_FIRST, format!("the copy ends at {copied:?} instead of {ends:?}")));
            }
        }
        Ok(())
    }

    pub(super) async fn alter(&self, bytes_per_second: u64, excluded: &[&str]) {
        let image = self.local.newest_image_ever().expect("the cluster has formed");
        let mut settings = image.link(LINK).expect("the link exists").settings.clone();
        settings.topics.exclude = excluded.iter().map(ToString::to_string).collect();
        let (alter, began) =
            (Operation::Alter(LinkSettings { bytes_per_second, ..settings }), Instant::now());
        while self.operate(alter.clone()).await.is_err() && began.elapsed() < STEP_LIMIT {
            sleep(10 * POLL).await;
        }
    }
}

/// Whether every process knows the partition's newest leader.
pub(super) fn knows_leader(world: &World, index: i32) -> bool {
    let epoch = |image: &Image| Some(image.partition(image.topic_by_name(TOPIC)?.id, index)?.leader_epoch);
    let newest = world.newest_image_ever().and_then(|image| epoch(&image));
    world.processes().all(|process| epoch(&process.metadata.image()) == newest)
}

async fn write_history(clients: &Clients<'_>) -> Result<(), ClientError> {
    let topic = NewTopic {
        name: HISTORY_TOPIC.to_owned(),
        partitions: Some(HISTORY_PARTITIONS),
        ..NewTopic::default()
    };
    clients.source().create_topic(&topic, false).await?;
    let mut producer = Producer::new(clients.source(), HISTORY_TOPIC, Compression::None).await?;
    let value = Some(vec![0; HISTORY_BATCH_BYTES].into());
    let batch = [ProducedRecord { timestamp_ms: NOON_MS, value, ..ProducedRecord::default() }];
    for number in 0..2 * HISTORY_PARTITIONS {
        producer.send(Some(number % HISTORY_PARTITIONS), &batch).await?;
    }
    Ok(())
}
