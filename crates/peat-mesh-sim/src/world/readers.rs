//! Readers that keep a copy of a collection from the changes of their node, and continue at their position.

use std::collections::BTreeMap;

use peat_mesh_core::gaps::ReadPosition;
use peat_mesh_core::id::row_keyspace;
use peat_mesh_core::latest::SETTINGS;
use peat_mesh_core::store::Store;

use super::{OmittedRule, World};
use crate::site::Site;
use crate::verdict::{Promise, Violation};

/// Changes in one read. So few that a first copy is often interrupted.
const PAGE_CHANGES_COUNT: usize = 3;

#[derive(Debug, Default)]
pub(crate) struct CopyReader {
    /// `None` before the first read.
    position: Option<ReadPosition>,
    /// The JSON of each document, by id.
    copy: BTreeMap<String, String>,
    resets_count: usize,
}

/// Readers.
impl World {
    /// Lets the reader of a collection read up to this many pages of changes, if its node runs and takes the collection.
    pub fn read_on(&mut self, site: Site, collection: &str, pages_count: usize) {
        let Some(keyspace) = self.visible_keyspace(site, collection) else { return };
        let machine = &mut self.machines[site.0];
        let (Some(process), store) = (&machine.process, &machine.disk.store) else { return };
        let (reader, gaps) =
            (machine.readers.entry(collection.to_owned()).or_default(), process.queue.writer().gaps());
        let start = ReadPosition { seq: 0, began_seq: process.queue.writer().last_seq() };
        for _ in 0..pages_count {
            let position = reader.position.get_or_insert(start);
            let changes =
                store.changes_since(position.seq, PAGE_CHANGES_COUNT).expect("a store in memory can be read");
            let has_lost =
                gaps.has_lost(store, Some(collection), *position).expect("a store in memory can be read");
            if has_lost && self.omitted != Some(OmittedRule::Gaps) {
                *reader = CopyReader { resets_count: reader.resets_count + 1, ..CopyReader::default() };
                continue;
            }
            let Some(last) = changes.last() else { return };
            position.seq = last.seq;
            for change in changes.iter().filter(|change| change.doc.keyspace() == keyspace) {
                let id = change.doc.key().to_owned();
                match store.document(&change.doc).expect("a store in memory can be read") {
                    Some(stored) => reader.copy.insert(id, stored.json),
                    None => reader.copy.remove(&id),
                };
            }
        }
    }

    /// Returns how often the reader of a collection has discarded its copy.
    #[must_use]
    pub fn resets_count(&self, site: Site, collection: &str) -> usize {
        self.machines[site.0].readers.get(collection).map_or(0, |reader| reader.resets_count)
    }

    /// Lets the reader of a collection catch up, and compares its copy with a fresh read.
    ///
    /// # Errors
    /// Returns the difference.
    pub fn check_reader(&mut self, site: Site, collection: &str) -> Result<(), Violation> {
        self.read_on(site, collection, usize::MAX);
        let Some(keyspace) = self.visible_keyspace(site, collection) else { return Ok(()) };
        let page = self.store(site).list(&keyspace, None, usize::MAX).expect("a store in memory can be read");
        let fresh: BTreeMap<_, _> =
            page.documents.into_iter().map(|it| (it.doc.key().to_owned(), it.json)).collect();
        let copy = &self.machines[site.0].readers[collection].copy;
        if *copy == fresh {
            return Ok(());
        }
        Err(Promise::Convergence
            .broken(format!("a reader of {} has {copy:?}, and a fresh read {fresh:?}", self.name(site))))
    }

    /// Returns the keyspace that clients of a node see; `None` if it is down, or does not take the collection.
    fn visible_keyspace(&self, site: Site, collection: &str) -> Option<String> {
        let process = self.machines[site.0].process.as_ref()?;
        let has_rows = self.get(site, &format!("{SETTINGS}/{collection}")).is_some();
        process
            .taken
            .has(collection)
            .then(|| if has_rows { row_keyspace(collection) } else { collection.to_owned() })
    }
}
