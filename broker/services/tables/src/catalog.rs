//! The names of tables, and what the catalog serves of them.

use std::collections::BTreeMap;

use aquifer_image::{CatalogKey, Image, SetCatalogKey, TablePhase};
use aquifer_runtime::boxed;
use aquifer_types::TopicId;
use aquifer_types::tables::{CatalogEntry, LoadedTable};

use crate::Tables;
use crate::error::Result;
use crate::folder::Folder;

/// The first id of the topic for each name of a table.
///
/// A table has the name of its topic. The table of a deleted topic keeps that name unless a topic or another such table has it too, and
/// otherwise has the name of its folder. The drop of one table therefore never gives its name to another. `planned` are the topics that are still to get their tables.
pub(crate) fn names(image: &Image, planned: impl IntoIterator<Item = TopicId>) -> BTreeMap<String, TopicId> {
    let live_name = |topic| image.topic(image.present_topic_id(topic)).map(|topic| topic.name.to_string());
    let topics = image.tables().map(|(topic, _)| topic).chain(planned);
    let mut names: BTreeMap<_, _> = topics.filter_map(|topic| Some((live_name(topic)?, topic))).collect();
    let orphans: Vec<_> = image.tables().filter(|(topic, _)| live_name(*topic).is_none()).collect();
    let mut claims: BTreeMap<&str, usize> = BTreeMap::new();
    orphans.iter().for_each(|(_, table)| *claims.entry(&table.topic_name).or_default() += 1);
    for (topic, table) in &orphans {
        let is_contested = claims[&*table.topic_name] > 1 || image.topic_by_name(&table.topic_name).is_some();
        names.insert(if is_contested { &table.folder } else { &table.topic_name }.to_string(), *topic);
    }
    names
}

/// The names of all tables, including those that are still to be created.
pub(crate) fn all_names(image: &Image) -> BTreeMap<String, TopicId> {
    names(
        image,
        image.topics().filter(|topic| topic.feeds_table()).map(|topic| image.first_topic_id(topic.id)),
    )
}

/// The first id of the topic of the table `name`.
pub(crate) fn find(image: &Image, name: &str) -> Result<TopicId> {
    let unknown = || {
        format!(
            "there is no table '{name}'; `aquifer table status` lists the tables, and `aquifer config alter topic {name} --set \
             table.enable=true` creates one"
        )
    };
    Ok(all_names(image).remove(name).ok_or_else(unknown)?)
}

impl Tables {
    /// The tables that have a version, by name.
    ///
    /// # Errors
    /// The quorum is unavailable, so this broker may not know the current versions.
    #[boxed]
    pub async fn catalog(&self) -> Result<Vec<CatalogEntry>> {
        let image = self.0.current_image().await?;
        let entry = |(name, topic)| {
            let table = image
                .table(topic)
                .filter(|table| table.current.is_some() && table.phase != TablePhase::Dropping)?;
            let live = image.topic(image.present_topic_id(topic));
            Some(CatalogEntry {
                name,
                topic: live.map_or(&table.topic_name, |live| &live.name).to_string(),
                is_topic_deleted: live.is_none(),
            })
        };
        Ok(names(&image, []).into_iter().filter_map(entry).collect())
    }

    /// Reads the current version of a table of the [catalog](Self::catalog).
    ///
    /// # Errors
    /// The table was dropped, or the warehouse is unavailable.
    #[boxed]
    pub async fn load(&self, name: &str) -> Result<LoadedTable> {
        let image = self.0.image();
        let table = names(&image, []).get(name).and_then(|topic| image.table(*topic)).cloned();
        drop(image);
        let (version, table) = table
            .and_then(|table| Some((table.current?, table)))
            .ok_or_else(|| format!("the table '{name}' was dropped"))?;
        let folder = Folder::new(self.0.warehouse(&table.warehouse).await?, &table);
        let key = folder.proposed_key(version);
        Ok(LoadedTable { metadata: folder.read(&key).await?.into(), url: folder.url(&key) })
    }

    /// The key that all brokers share for the catalog's tokens. `offered` becomes that key if the cluster has none.
    ///
    /// # Errors
    /// This broker knows no key, and the quorum is unavailable or its feature level is too low.
    #[boxed]
    pub async fn catalog_key(&self, offered: Option<[u8; 32]>) -> Result<Option<[u8; 32]>> {
        match (self.0.image().catalog_key(), offered) {
            (Some(_), _) => {}
            (None, Some(key)) => {
                _ = self.0.parts.metadata.propose(SetCatalogKey { key: CatalogKey(key) }).await?;
            }
            (None, None) => _ = self.0.current_image().await?,
        }
        Ok(self.0.image().catalog_key().map(|CatalogKey(key)| key))
    }
}
