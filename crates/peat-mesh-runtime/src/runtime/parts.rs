//! Runs the engine's work on large changes for thin links, and keeps their received parts as files.
//!
//! Files are not synced, because each is checked against its name when it is read. A lost part is sent again.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use data_encoding::HEXLOWER;
use peat_mesh_core::ConnId;
use peat_mesh_core::parts::{PartReply, PartStore, PartWork};
use peat_mesh_core::store::Store;
use peat_mesh_core::wire::PartHash;
use tokio::task::JoinSet;
use tracing::debug;

use crate::files::private;

/// Most files with parts: up to 256 MiB. A further part replaces the oldest one.
const FILES_COUNT_MAX: usize = 16 * 1024;
/// Older parts are deleted at the start of the node.
const AGE_MAX: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// Optional work is dropped while this much work waits.
const WAITING_COUNT_MAX: usize = 512;

/// Runs the work in order, on a blocking thread.
pub(super) struct PartWorker {
    store: Arc<dyn Store>,
    path: PathBuf,
    /// `None` while a task has the folder.
    folder: Option<PartFolder>,
    waiting: VecDeque<(ConnId, PartWork)>,
    running: JoinSet<(PartFolder, Option<(ConnId, PartReply)>)>,
}

impl PartWorker {
    pub(super) fn new(store: Arc<dyn Store>, path: PathBuf) -> Self {
        let mut worker =
            Self { store, path, folder: None, waiting: VecDeque::new(), running: JoinSet::new() };
        worker.open();
        worker
    }

    fn open(&mut self) {
        let path = self.path.clone();
        self.running.spawn_blocking(|| (PartFolder::open(path), None));
    }

    pub(super) fn start(&mut self, conn: ConnId, work: PartWork) {
        if self.waiting.len() < WAITING_COUNT_MAX || !work.is_optional() {
            self.waiting.push_back((conn, work));
        }
    }

    /// Returns the next result. Waits forever if there is no work.
    pub(super) async fn next(&mut self) -> (ConnId, PartReply) {
        loop {
            if let Some(mut folder) = self.folder.take_if(|_| !self.waiting.is_empty())
                && let Some((conn, work)) = self.waiting.pop_front()
            {
                let store = Arc::clone(&self.store);
                self.running.spawn_blocking(move || {
                    let reply = work.run(&*store, &mut folder);
                    (folder, reply.map(|reply| (conn, reply)))
                });
            }
            match self.running.join_next().await {
                Some(Ok((folder, reply))) => {
                    self.folder = Some(folder);
                    if let Some(reply) = reply {
                        return reply;
                    }
                }
                Some(Err(error)) if error.is_panic() => self.open(),
                _ => std::future::pending().await,
            }
        }
    }
}

/// A folder with one file for each part. It is created with the first one.
struct PartFolder {
    path: PathBuf,
    written: BTreeMap<PartHash, SystemTime>,
}

impl PartFolder {
    fn open(path: PathBuf) -> Self {
        let files = std::fs::read_dir(&path).into_iter().flatten().flatten().filter_map(|file| {
            let hash = HEXLOWER.decode(file.file_name().as_encoded_bytes()).ok()?.try_into().ok()?;
            Some((PartHash(hash), file.metadata().ok()?.modified().ok()?))
        });
        let mut folder = Self { written: files.collect(), path };
        for (hash, written) in folder.written.clone() {
            if written.elapsed().is_ok_and(|age| age > AGE_MAX) {
                folder.delete(hash);
            }
        }
        folder
    }

    fn file(&self, hash: PartHash) -> PathBuf {
        self.path.join(HEXLOWER.encode(&hash.0))
    }

    fn write(&self, hash: PartHash, bytes: &[u8]) -> io::Result<()> {
        private::create_folder(&self.path)?;
        private::create_file().truncate(true).open(self.file(hash))?.write_all(bytes)
    }
}

impl PartStore for PartFolder {
    fn get(&self, hash: PartHash) -> Option<Bytes> {
        self.written.get(&hash)?;
        std::fs::read(self.file(hash)).ok().map(Bytes::from)
    }

    fn put(&mut self, hash: PartHash, bytes: Bytes) {
        if self.written.len() >= FILES_COUNT_MAX
            && let Some((oldest, _)) = self.written.iter().min_by_key(|(_, written)| **written)
        {
            self.delete(*oldest);
        }
        self.written.insert(hash, SystemTime::now());
        if let Err(cause) = self.write(hash, &bytes) {
            debug!(%cause, "Cannot keep a part of a large change");
            self.delete(hash);
        }
    }

    fn delete(&mut self, hash: PartHash) {
        if self.written.remove(&hash).is_some() {
            // The next start finds a file that stays.
            let _ = private::remove_file(&self.file(hash));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_keeps_new_parts_and_deletes_old_ones() {
        let data = tempfile::tempdir().unwrap();
        let mut folder = PartFolder::open(data.path().join("parts"));
        let [new, old, used] = ["new", "old", "used"].map(|text| {
            let hash = PartHash::of(text.as_bytes());
            folder.put(hash, text.into());
            hash
        });
        folder.delete(used);
        std::fs::File::open(folder.file(old)).unwrap().set_modified(SystemTime::now() - 2 * AGE_MAX).unwrap();

        let folder = PartFolder::open(folder.path);
        assert_eq!([new, old, used].map(|hash| folder.get(hash)), [Some("new".into()), None, None]);
        assert_eq!(std::fs::read_dir(&folder.path).unwrap().count(), 1);
    }
}
