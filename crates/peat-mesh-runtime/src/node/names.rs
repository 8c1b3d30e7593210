//! The names of all nodes that this one has heard of, for histories. They are kept in a file beside the store.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use peat_mesh_core::document::BlindWriter;
use peat_mesh_core::id::NodeTag;
use peat_mesh_core::{DocId, NodeName};

use crate::files::private;
use crate::files::text::decode_lossy;
use crate::node::Node;
use crate::tasks::spawn_blocking;

/// The file has a line for each node: its tag in hex, a space, and its name.
const FILE: &str = "names";
/// Most names that are kept. The one that was learned first is dropped first.
const NAMES_COUNT_MAX: usize = 65_536;
/// Shortest time between two searches for new nodes, in milliseconds.
const PAUSE_MS: u64 = 1_000;

/// Names of nodes, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct KnownNames {
    file: PathBuf,
    names: Mutex<Vec<(NodeTag, NodeName)>>,
}

impl KnownNames {
    /// Reads the names in the folder of a store. Leaves out damaged lines.
    pub(crate) fn load(folder: &Path) -> Self {
        let file = folder.join(FILE);
        let entry = |line: &str| {
            let (tag, name) = line.trim().split_once(' ')?;
            Some((NodeTag(u64::from_str_radix(tag, 16).ok()?.to_be_bytes()), NodeName::new(name).ok()?))
        };
        let bytes = fs::read(&file).unwrap_or_default();
        let text = decode_lossy(&bytes);
        let lines = text.lines().filter(|line| !line.trim().is_empty());
        let names: Vec<_> = lines.clone().filter_map(entry).collect();
        let is_damaged = names.len() < lines.count();
        let known = Self { names: Mutex::new(names), file };
        if is_damaged {
            tracing::warn!(
                file = %known.file.display(),
                "Dropped damaged names of nodes. A name is missing from histories until its node is reachable again"
            );
            // The store reports a full or broken disk.
            let _ = known.save();
        }
        known
    }

    fn names(&self) -> MutexGuard<'_, Vec<(NodeTag, NodeName)>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds names. Returns whether one of them is new.
    fn add(&self, mut present: Vec<(NodeTag, NodeName)>) -> bool {
        let mut names = self.names();
        let mut known: HashSet<NodeTag> = names.iter().map(|(tag, _)| *tag).collect();
        present.retain(|(tag, _)| known.insert(*tag));
        names.extend_from_slice(&present);
        let surplus = names.len().saturating_sub(NAMES_COUNT_MAX);
        names.drain(..surplus);
        !present.is_empty()
    }

    fn save(&self) -> io::Result<()> {
        let line = |(tag, name): &(NodeTag, NodeName)| format!("{:016x} {name}\n", u64::from_be_bytes(tag.0));
        let text: String = self.names().iter().map(line).collect();
        private::replace_file(&self.file, |file| file.write_all(text.as_bytes()))
    }
}

impl Node {
    /// Returns the name of a node that is or was in the formation.
    pub(crate) fn name_of(&self, wanted: NodeTag) -> Option<NodeName> {
        let find = |names: &[(NodeTag, NodeName)]| {
            names.iter().find(|(tag, _)| *tag == wanted).map(|(_, name)| name.clone())
        };
        let known = find(&self.shared.names.names());
        // Leaves are in no topology.
        let invited =
            || Some(self.member_list().records().find(|record| record.key().tag() == wanted)?.name().clone());
        known.or_else(|| find(&self.present_names())).or_else(invited)
    }

    /// Returns the names of the nodes that this one has heard of, also before its start.
    pub(super) fn remembered_names(&self) -> Vec<NodeName> {
        self.shared.names.names().iter().map(|(_, name)| name.clone()).collect()
    }

    /// Returns the devices that may write a document but not read it, with all their keys that this node knows.
    pub(crate) fn blind_writers(&self, doc: &DocId) -> Vec<BlindWriter> {
        let mut writers = self.member_list().blind_writers(doc);
        for (tag, name) in &*self.shared.names.names() {
            if let Ok(at) = writers.binary_search_by(|writer| writer.name.cmp(name)) {
                writers[at].tags.push(*tag);
            }
        }
        writers
    }

    fn present_names(&self) -> Vec<(NodeTag, NodeName)> {
        let mut names = vec![(self.endpoint_id().tag(), self.name().clone())];
        names.extend(self.topology().nodes.iter().map(|other| (other.node.tag(), other.name.clone())));
        // The topology follows a moment after a connection.
        let peers = self.shared.peers.borrow().clone();
        let connected = peers.iter().filter(|view| view.conn.is_some());
        names.extend(connected.filter_map(|view| Some((view.peer.tag(), view.name.clone()?))));
        names
    }

    /// Saves the name of each new node, until this node stops.
    pub(crate) async fn keep_names(self) {
        let (mut topology, stopping) = (self.shared.topology.clone(), self.stopping());
        let (mut is_unsaved, mut is_running) = (false, true);
        while is_running {
            is_running = matches!(stopping.run_until_cancelled(topology.changed()).await, Some(Ok(())));
            is_unsaved |= self.shared.names.add(self.present_names());
            if is_unsaved {
                let node = self.clone();
                let saved = spawn_blocking(move || node.shared.names.save()).await;
                // The store reports a full or broken disk. The next round tries again.
                is_unsaved = !matches!(saved, Ok(Ok(())));
            }
            stopping.run_until_cancelled(tokio::time::sleep(Duration::from_millis(PAUSE_MS))).await;
        }
    }
}
