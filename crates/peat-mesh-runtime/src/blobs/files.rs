//! The store of blobs on disk. Only this module knows iroh-blobs and bao-tree.
//!
//! The store keeps content in groups of 16 KiB, together with the hashes that prove each group. A tag is a name with 32
//! bytes, in most cases a hash: then the store keeps the content with this hash.
//!
//! - `transfer`: sends and receives parts of blobs.
//! - `durable`: syncs their files.
//! - `closed_index`, `inventory`, `salvage`: what a start needs to build a lost or damaged index again.

mod closed_index;
mod durable;
mod inventory;
mod salvage;
mod transfer;

use std::fs::File;
use std::future::Future;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bao_tree::io::EncodeError;
use bao_tree::{BaoTree, BlockSize};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use iroh_blobs::api::blobs::{BlobStatus, EncodedItem};
use iroh_blobs::api::{RequestError, TempTag};
use iroh_blobs::store::fs::FsStore;
use iroh_blobs::store::fs::options::{InlineOptions, Options, PathOptions};
use iroh_blobs::store::{GcConfig, ProtectCb, ProtectOutcome};
use iroh_blobs::{Hash, HashAndFormat};

use super::quota;
use crate::blobs::api::{BlobError, BlobHash};
use crate::files::guard::{FolderGuard, FolderLoss, HeldFile};
use crate::tasks::spawn_blocking;

pub(super) use bao_tree::{ChunkNum, ChunkRanges};
pub(super) use closed_index::{ClosedIndex, IndexEdit, IndexEntry};
pub(super) use inventory::{Inventory, PINNED, WHOLE};
pub use iroh_blobs::ALPN;
pub(super) use salvage::small_blobs;
pub(super) use transfer::{ChunkRequest, Download};

/// File name of the store's index.
pub(super) const INDEX: &str = "blobs.db";
/// The tag of an index that has no content of blobs, not even in its free pages.
const FILES_ONLY: &str = "files-only";
/// The index contains smaller hash trees. One without [`FILES_ONLY`] can also contain smaller blobs.
pub(super) const INDEXED_BYTES_MAX: u64 = 16 * 1024;
/// Wait between two runs of the garbage collection.
const PAUSE: Duration = Duration::from_millis(1);

/// The store on disk.
#[derive(Debug)]
pub(super) struct BlobFiles {
    store: FsStore,
    pub(super) guard: Arc<FolderGuard>,
    /// These lead through `_folder`, so iroh-blobs never writes into a folder that has taken its place, and a backup still finds
    /// the files after a move.
    paths: PathOptions,
    _folder: Arc<HeldFile>,
    index: PathBuf,
    held_index: Arc<HeldFile>,
    has_files_only: bool,
    inventory: inventory::InventoryWriter,
    syncs: durable::FailedSyncs,
}

/// Keeps content without a tag from being deleted until this is dropped.
pub(super) type Hold = TempTag;

/// Becomes `true` when the garbage collection must run, and `false` when it must end.
pub(super) type NextRun = Pin<Box<dyn Future<Output = bool> + Send + Sync>>;

/// How much of a blob is in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StoredAmount {
    Nothing,
    Part { size: Option<u64> },
    Whole { size: u64 },
}

/// The chunks of a blob that are in the store.
#[derive(Debug)]
pub(super) struct PresentChunks {
    pub(super) chunks: ChunkRanges,
    pub(super) bytes: u64,
    /// Size of the blob, if its last chunk is in the store and proves it.
    pub(super) size: Option<u64>,
}

/// A piece of a blob, in the order in which peers exchange them.
#[derive(Debug)]
pub(super) enum BlobPiece {
    /// What proves the next data: the size of the blob, or two hashes.
    Proof(Vec<u8>),
    Data {
        offset: u64,
        bytes: Bytes,
    },
}

/// Why a blob cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum BlobReadError {
    /// The data on disk is corrupt or missing.
    #[error("{0}")]
    Corrupt(String),
    #[error("{0}")]
    Failed(String),
}

/// Returns the folders for the files of blobs and for temporary files.
pub(super) fn folders(folder: &Path) -> [PathBuf; 2] {
    let PathOptions { data_path, temp_path } = PathOptions::new(folder);
    [data_path, temp_path]
}

impl BlobFiles {
    /// Opens the store in a folder. The garbage collection calls `next` before each run.
    pub(super) async fn open(
        folder: &Path,
        guard: &Arc<FolderGuard>,
        next: impl Fn() -> NextRun + Send + Sync + 'static,
    ) -> Result<Self, BlobError> {
        let held = Arc::new(HeldFile::open(folder).map_err(other)?);
        let mut options = Options::new(&held.anchored_path());
        let paths = options.path.clone();
        options.inline = InlineOptions { max_data_inlined: 0, max_outboard_inlined: INDEXED_BYTES_MAX };
        // The options own this callback, so their paths stay valid for as long as a task of iroh-blobs has them.
        let owned = (Arc::clone(guard), Arc::clone(&held));
        let protect: ProtectCb = Arc::new(move |_| {
            let (next, (guard, _)) = (next(), owned.clone());
            Box::pin(async move {
                let may_run = next.await && guard.check_async().await.is_ok();
                if may_run { ProtectOutcome::Continue } else { ProtectOutcome::Abort }
            })
        });
        options.gc = Some(GcConfig { interval: PAUSE, add_protected: Some(protect) });
        let store = FsStore::load_with_opts(folder.join(INDEX), options).await;
        let store = store.map_err(|error| BlobError::Store(format!("{error:#}")))?;
        let has_files_only = store.tags().get(FILES_ONLY).await.map_err(failed)?.is_some();
        let [data, _] = folders(folder);
        guard.hold(&data).map_err(other)?;
        Ok(Self {
            store,
            guard: Arc::clone(guard),
            _folder: held,
            held_index: Arc::new(HeldFile::open(&folder.join(INDEX)).map_err(other)?),
            has_files_only,
            paths,
            index: folder.join(INDEX),
            inventory: inventory::InventoryWriter::new(folder),
            syncs: Default::default(),
        })
    }

    pub(super) fn folder(&self) -> &Path {
        self.index.parent().unwrap_or(Path::new(""))
    }

    /// Returns whether the content of a deleted blob is gone with its file.
    pub(super) fn has_files_only(&self) -> bool {
        self.has_files_only
    }

    /// Returns whether a complete blob of this size cannot be in the index.
    fn needs_file(&self, size: u64) -> bool {
        size > if self.has_files_only { 0 } else { INDEXED_BYTES_MAX }
    }

    /// Refuses a write that cannot reach the disk. After a failed write to its index, iroh-blobs refuses reads, too.
    fn check_writable(&self) -> Result<(), BlobError> {
        self.guard.check()?;
        let remedy = match File::options().write(true).open(&self.index).map_err(|error| error.kind()) {
            Err(ErrorKind::ReadOnlyFilesystem) => {
                "is on a read-only disk; repair the disk, and restart this node"
            }
            Err(ErrorKind::NotFound) => "is missing; restart this node to build it again",
            _ => return Ok(()),
        };
        Err(BlobError::Store(format!("{} {remedy}", self.index.display())))
    }

    /// Checks that the index answers and can be written, and syncs the inventory.
    pub(super) async fn check(&self) -> Result<(), BlobError> {
        // The check `store` reports this.
        if self.guard.check_async().await.is_err() {
            return Ok(());
        }
        self.check_writable()?;
        if self.tag(WHOLE).await.is_err() {
            let index = self.index.display();
            let reason =
                format!("{index} cannot be used; check the disk and its free space, and restart this node");
            return Err(BlobError::Store(reason));
        }
        self.sync_inventory().await
    }

    pub(super) async fn sync_inventory(&self) -> Result<(), BlobError> {
        let inventory = self.inventory.clone();
        spawn_blocking(move || inventory.sync()).await.map_err(other)
    }

    pub(super) async fn close(&self) -> Result<(), BlobError> {
        if self.guard.check_async().await.is_ok() {
            self.sync_inventory().await?;
        } else {
            let index = Arc::clone(&self.held_index);
            if !spawn_blocking(move || index.is_detached()).await.map_err(other)? {
                // Closing or dropping the store writes to the index, which may be the operator's copy by now.
                std::mem::forget(self.store.clone());
                return Ok(());
            }
        }
        self.store.shutdown().await.map_err(other)
    }

    /// Fails if a complete blob has vanished with the data folder. A backup can skip such a blob, but not one whose response breaks off.
    pub(super) async fn check_readable(&self, hash: BlobHash, size: u64) -> Result<(), BlobError> {
        let Err(loss) = self.guard.known() else { return Ok(()) };
        let path = self.data_path(hash);
        let has_file = move || std::fs::metadata(path).is_ok_and(|file| file.len() == size);
        if !self.needs_file(size) || spawn_blocking(has_file).await.map_err(other)? {
            return Ok(());
        }
        Err(loss.into())
    }

    /// Returns all blobs in the store, with or without a tag.
    pub(super) async fn hashes(&self) -> Result<Vec<BlobHash>, BlobError> {
        let hashes = self.store.blobs().list().hashes().await.map_err(failed)?;
        Ok(hashes.into_iter().map(|hash| BlobHash(*hash.as_bytes())).collect())
    }

    pub(super) async fn tag(&self, name: &str) -> Result<Option<[u8; 32]>, BlobError> {
        Ok(self.store.tags().get(name).await.map_err(failed)?.map(|tag| *tag.hash.as_bytes()))
    }

    pub(super) async fn set_tag(&self, name: &str, value: [u8; 32]) -> Result<(), BlobError> {
        self.check_writable()?;
        self.store.tags().set(name, HashAndFormat::raw(Hash::from_bytes(value))).await.map_err(failed)?;
        self.inventory.record(name, true).await;
        Ok(())
    }

    /// Deletes a tag. Returns `false` if there was none.
    pub(super) async fn delete_tag(&self, name: &str) -> Result<bool, BlobError> {
        self.check_writable()?;
        let was_set = self.store.tags().delete(name).await.map_err(failed)? > 0;
        if was_set {
            self.inventory.record(name, false).await;
        }
        Ok(was_set)
    }

    pub(super) async fn delete_tags(&self, prefix: &str) -> Result<(), BlobError> {
        self.check_writable()?;
        self.store.tags().delete_prefix(prefix).await.map_err(failed).map(drop)
    }

    /// Returns the tags whose names are this prefix and a hash, ordered by hash.
    pub(super) async fn tags(&self, prefix: &str) -> Result<Vec<(BlobHash, [u8; 32])>, BlobError> {
        let mut all = Vec::new();
        let mut tags = self.store.tags().list_prefix(prefix).await.map_err(other)?;
        while let Some(tag) = tags.next().await {
            let tag = tag.map_err(other)?;
            let hash = str::from_utf8(tag.name.0.as_ref()).ok().and_then(|name| name.strip_prefix(prefix));
            all.extend(hash.and_then(|hash| Some((hash.parse().ok()?, *tag.hash.as_bytes()))));
        }
        Ok(all)
    }

    /// Syncs the index to disk, which contains the tags. Writes nothing if nothing has changed.
    ///
    /// Reads see a changed tag up to half a second before its commit. So read first, then call this, and then report the tag.
    pub(super) async fn sync_index(&self) -> Result<(), BlobError> {
        self.store.sync_db().await.map_err(failed)
    }

    /// Returns blocking work that syncs an incomplete blob. It shortens [`BlobFiles::sync`], which also handles its failure.
    pub(super) fn sync_early(&self, hash: BlobHash) -> impl FnOnce() + use<> {
        let (path, syncs) = (self.data_path(hash), self.syncs.clone());
        move || drop(syncs.sync(&path))
    }

    /// Syncs the files of a complete blob to disk.
    pub(super) async fn sync(&self, hash: BlobHash, size: u64) -> io::Result<()> {
        let mut paths = Vec::new();
        if self.needs_file(size) || self.data_path(hash).exists() {
            paths.push((self.data_path(hash), Some(hash)));
        }
        if BaoTree::new(size, BlockSize::from_chunk_log(4)).outboard_size() > INDEXED_BYTES_MAX {
            paths.push((self.paths.outboard_path(&store_hash(hash)), None));
        }
        if paths.is_empty() {
            return Ok(());
        }
        let (folder, syncs) = (self.paths.data_path.clone(), self.syncs.clone());
        let unused = [self.paths.sizes_path(&store_hash(hash)), self.paths.outboard_path(&store_hash(hash))];
        let work = move || {
            paths.iter().try_for_each(|(path, hash)| syncs.finish(path, *hash))?;
            if size <= INDEXED_BYTES_MAX {
                // A fetch leaves them, and they would double the space of a small blob.
                unused.iter().for_each(|path| _ = std::fs::remove_file(path));
            }
            File::open(folder)?.sync_all()
        };
        spawn_blocking(work).await.map_err(io::Error::other)?
    }

    /// Returns whether the file of a complete blob is missing. Returns `false` if that cannot be determined.
    pub(super) async fn is_lost(&self, hash: BlobHash, size: u64) -> bool {
        let (folder, path) = (self.paths.data_path.clone(), self.data_path(hash));
        // If the folder is missing, its disk may not be mounted, and the file may still exist.
        let look = move || {
            let is_missing = |error: io::Error| error.kind() == ErrorKind::NotFound;
            folder.is_dir() && std::fs::symlink_metadata(path).is_err_and(is_missing)
        };
        self.needs_file(size) && spawn_blocking(look).await.unwrap_or_default()
    }

    pub(super) fn data_path(&self, hash: BlobHash) -> PathBuf {
        self.paths.data_path(&store_hash(hash))
    }

    pub(super) async fn stored(&self, hash: BlobHash) -> Result<StoredAmount, BlobError> {
        Ok(match self.store.status(store_hash(hash)).await.map_err(other)? {
            BlobStatus::NotFound => StoredAmount::Nothing,
            BlobStatus::Partial { size } => StoredAmount::Part { size },
            BlobStatus::Complete { size } => StoredAmount::Whole { size },
        })
    }

    pub(super) async fn present(&self, hash: BlobHash) -> Result<PresentChunks, BlobError> {
        let bits = self.store.observe(store_hash(hash)).await.map_err(failed)?;
        Ok(PresentChunks { bytes: bits.total_bytes(), size: bits.validated_size(), chunks: bits.ranges })
    }

    pub(super) async fn hold(&self, hash: BlobHash) -> Result<Hold, BlobError> {
        self.store.tags().temp_tag(HashAndFormat::raw(store_hash(hash))).await.map_err(other)
    }

    /// Stores a blob, also if the store has it already. `content` must not return an error, because iroh-blobs 0.104 can panic
    /// then.
    pub(super) async fn add(
        &self,
        content: impl Stream<Item = io::Result<Bytes>> + Send + Sync + 'static,
    ) -> Result<(BlobHash, Hold), BlobError> {
        self.check_writable()?;
        let held = self.store.add_stream(content).await.temp_tag().await.map_err(failed)?;
        Ok((BlobHash(*held.hash().as_bytes()), held))
    }

    /// Reads chunks of a blob together with their proof. Ends after an error.
    pub(super) fn read(
        &self,
        hash: BlobHash,
        chunks: ChunkRanges,
    ) -> BoxStream<'static, Result<BlobPiece, BlobReadError>> {
        let items = self.store.export_bao(store_hash(hash), chunks).stream();
        let piece = |item| {
            std::future::ready(match item {
                EncodedItem::Size(size) => Some(Ok(BlobPiece::Proof(size.to_le_bytes().to_vec()))),
                EncodedItem::Parent(parent) => {
                    let (left, right) = parent.pair;
                    Some(Ok(BlobPiece::Proof([*left.as_bytes(), *right.as_bytes()].concat())))
                }
                EncodedItem::Leaf(leaf) => {
                    Some(Ok(BlobPiece::Data { offset: leaf.offset, bytes: leaf.data }))
                }
                EncodedItem::Error(error) => Some(Err(read_failed(&error))),
                EncodedItem::Done => None,
            })
        };
        items.filter_map(piece).boxed()
    }
}

impl From<FolderLoss> for BlobError {
    fn from(loss: FolderLoss) -> Self {
        other(loss)
    }
}

fn store_hash(hash: BlobHash) -> Hash {
    Hash::from_bytes(hash.0)
}

fn read_failed(error: &EncodeError) -> BlobReadError {
    let is_corrupt = match error {
        EncodeError::ParentHashMismatch(_) | EncodeError::LeafHashMismatch(_) | EncodeError::SizeMismatch => {
            true
        }
        // `Other`: the store could not open the file of the blob.
        EncodeError::Io(error) => {
            matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::NotFound | ErrorKind::Other)
        }
        _ => false,
    };
    if is_corrupt {
        BlobReadError::Corrupt(error.to_string())
    } else {
        BlobReadError::Failed(error.to_string())
    }
}

fn failed(error: RequestError) -> BlobError {
    match error {
        RequestError::Inner { source: iroh_blobs::api::Error::Io(error), .. } => quota::io_failed(&error),
        error => BlobError::Store(format!("{error:#}")),
    }
}

fn other(error: impl std::fmt::Display) -> BlobError {
    BlobError::Store(error.to_string())
}

#[cfg(test)]
impl BlobFiles {
    /// Stores these chunks of a blob.
    pub(super) async fn add_part(&self, blob: &[u8], chunks: ChunkRanges) -> BlobHash {
        let all = iroh_blobs::store::mem::MemStore::new();
        let hash = all.blobs().add_slice(blob).await.unwrap().hash;
        let part = all.blobs().export_bao(hash, chunks.clone()).bao_to_vec().await.unwrap();
        self.store.blobs().import_bao_bytes(hash, chunks, part).await.unwrap();
        BlobHash(*hash.as_bytes())
    }
}
