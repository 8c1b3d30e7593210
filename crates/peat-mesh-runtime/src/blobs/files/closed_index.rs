//! Checks and edits the index while iroh-blobs does not have it open.
//!
//! iroh-blobs takes over a file only by copying it, or as an external file that it never deletes. So this module writes
//! the entries itself, in the stored format of iroh-blobs. The tests in `tests/blobs/lost_index.rs` fail if that changes.

mod files_only;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind};
use std::path::Path;

use bao_tree::io::outboard::PreOrderOutboard;
use bao_tree::io::sync::{WriteAt, outboard};
use bao_tree::{BaoTree, BlockSize};
use iroh_blobs::api::Tag;
use iroh_blobs::store::fs::options::PathOptions;
use iroh_blobs::{Hash, HashAndFormat};
use peat_mesh_core::panics;
use redb4::{
    Builder, Database, Error, ReadableDatabase, ReadableTable, TableDefinition, TypeName, Value,
    WriteTransaction,
};
use rustix::io::Errno;

use super::{INDEX, INDEXED_BYTES_MAX, Inventory, store_hash};
use crate::blobs::api::BlobHash;
use crate::files::private;

const ENTRIES: TableDefinition<Hash, EntryBytes> = TableDefinition::new("blobs-0");
const TAGS: TableDefinition<Tag, HashAndFormat> = TableDefinition::new("tags-0");
const CONTENTS: TableDefinition<Hash, &[u8]> = TableDefinition::new("inline-data-0");
const TREES: TableDefinition<Hash, &[u8]> = TableDefinition::new("inline-outboard-0");

// An entry is a series of variants: `COMPLETE`, the place of the content, and the place of its tree of hashes. The size
// of the content follows its `IN_FILE`, as LEB128.
const COMPLETE: u8 = 0;
const IN_INDEX: u8 = 0;
const IN_FILE: u8 = 1;
const NO_TREE: u8 = 2;
/// The entry of a partial blob of unknown size. iroh-blobs finds out which chunks are intact.
const PART: [u8; 2] = [1, 0];

const CACHE_BYTES: usize = 8 * 1024 * 1024;
const READ_BYTES: usize = 256 * 1024;

/// The bytes of an entry, under the name of the type of iroh-blobs.
#[derive(Debug)]
struct EntryBytes;

impl Value for EntryBytes {
    type SelfType<'a> = &'a [u8];
    type AsBytes<'a> = &'a [u8];

    fn fixed_width() -> Option<usize> {
        None
    }

    fn from_bytes<'a>(data: &'a [u8]) -> &'a [u8]
    where
        Self: 'a,
    {
        data
    }

    fn as_bytes<'a, 'b: 'a>(value: &'a &'b [u8]) -> &'a [u8]
    where
        Self: 'b,
    {
        value
    }

    fn type_name() -> TypeName {
        TypeName::new("EntryState")
    }
}

/// What the index has for a blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::blobs) enum IndexEntry {
    Part,
    /// A complete blob whose content is in the index.
    Small,
    /// A complete blob whose content is in a file.
    Large,
}

/// A change of the index.
#[derive(Debug)]
pub(in crate::blobs) enum IndexEdit {
    Small(BlobHash, Vec<u8>),
    Large(VerifiedFile),
    Part(BlobHash),
    Remove(BlobHash),
    SetTag(String, [u8; 32]),
    DeleteTag(String),
}

/// The file of a complete blob that has its hash.
#[derive(Debug)]
pub(in crate::blobs) struct VerifiedFile {
    hash: BlobHash,
    size: u64,
    /// The tree of hashes; `None` if it is in a file.
    tree: Option<Vec<u8>>,
}

/// An index whose pages have their checksums. All methods block.
#[derive(Debug)]
pub(in crate::blobs) struct ClosedIndex {
    database: Database,
    paths: PathOptions,
}

impl ClosedIndex {
    /// Opens the index in a blob folder, or creates it, and checks each page. The inner error describes its damage.
    pub(in crate::blobs) fn open(folder: &Path) -> Result<Result<Self, String>, Error> {
        let path = folder.join(INDEX);
        // The last process may have ended after a failed sync.
        if let Ok(index) = File::open(&path) {
            crate::files::page_cache::drop_cached(&index);
        }
        let open = || -> Result<Database, Error> {
            let mut builder = Builder::new();
            let database =
                builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true).create(&path)?;
            let transaction = database.begin_write()?;
            transaction.open_table(ENTRIES)?;
            transaction.open_table(TAGS)?;
            transaction.open_table(CONTENTS)?;
            transaction.open_table(TREES)?;
            transaction.commit()?;
            Ok(database)
        };
        match panics::caught(open) {
            Ok(Ok(database)) => Ok(Ok(Self { database, paths: PathOptions::new(folder) })),
            Ok(Err(error)) if is_damage(&error) => Ok(Err(error.to_string())),
            Ok(Err(error)) => Err(error),
            Err(panic) => Ok(Err(panic)),
        }
    }

    pub(in crate::blobs) fn entries(&self) -> Result<BTreeMap<BlobHash, IndexEntry>, Error> {
        let mut entries = BTreeMap::new();
        for row in self.database.begin_read()?.open_table(ENTRIES)?.iter()? {
            let (hash, bytes) = row?;
            let entry = match bytes.value() {
                [COMPLETE, IN_INDEX, ..] => IndexEntry::Small,
                [COMPLETE, ..] => IndexEntry::Large,
                _ => IndexEntry::Part,
            };
            entries.insert(BlobHash(*hash.value().as_bytes()), entry);
        }
        Ok(entries)
    }

    /// Returns the complete and the pinned blobs according to the tags.
    pub(in crate::blobs) fn inventory(&self) -> Result<Inventory, Error> {
        let mut inventory = Inventory::default();
        for row in self.database.begin_read()?.open_table(TAGS)?.iter()? {
            inventory.change(&String::from_utf8_lossy(&row?.0.value().0), true);
        }
        Ok(inventory)
    }

    /// Returns the blobs that have a file with content.
    pub(in crate::blobs) fn files(&self) -> io::Result<BTreeSet<BlobHash>> {
        let hash = |name: std::ffi::OsString| name.to_str()?.strip_suffix(".data")?.parse().ok();
        let names = fs::read_dir(&self.paths.data_path)?.map(|entry| entry.map(|entry| entry.file_name()));
        names.filter_map(|name| name.map(hash).transpose()).collect()
    }

    /// Returns whether a fetch was writing to the file of a blob.
    pub(in crate::blobs) fn is_unfinished(&self, hash: BlobHash) -> bool {
        self.paths.sizes_path(&store_hash(hash)).exists()
    }

    /// Reads the file of a blob, and builds its tree of hashes. Returns `None` if the file is damaged or incomplete.
    pub(in crate::blobs) fn verify(&self, hash: BlobHash) -> io::Result<Option<VerifiedFile>> {
        let verify = || {
            let file = File::open(self.paths.data_path(&store_hash(hash)))?;
            let size = file.metadata()?.len();
            let tree = BaoTree::new(size, BlockSize::from_chunk_log(4));
            if tree.outboard_size() <= INDEXED_BYTES_MAX {
                let mut bytes = vec![0; tree.outboard_size() as usize];
                let is_intact = has_hash(&file, hash, tree, &mut bytes)?;
                return Ok(is_intact.then_some(VerifiedFile { hash, size, tree: Some(bytes) }));
            }
            let temporary = self.paths.temp_file_name();
            let mut written = private::create_file().open(&temporary)?;
            if !has_hash(&file, hash, tree, &mut written)? {
                return fs::remove_file(temporary).map(|()| None);
            }
            written.sync_all()?;
            fs::rename(temporary, self.paths.outboard_path(&store_hash(hash)))?;
            Ok(Some(VerifiedFile { hash, size, tree: None }))
        };
        verify().or_else(|error| if is_unreadable(&error) { Ok(None) } else { Err(error) })
    }

    /// Moves the file of a blob into a folder, where no fetch overwrites it.
    pub(in crate::blobs) fn move_file(&self, hash: BlobHash, folder: &Path) -> io::Result<()> {
        private::create_folder(folder)?;
        fs::rename(self.paths.data_path(&store_hash(hash)), folder.join(format!("{hash}.data")))
    }

    /// Writes all edits durably, or none.
    pub(in crate::blobs) fn commit(&self, edits: Vec<IndexEdit>) -> Result<(), Error> {
        if edits.is_empty() {
            return Ok(());
        }
        File::open(&self.paths.data_path)?.sync_all()?;
        let transaction = self.database.begin_write()?;
        apply(&transaction, edits)?;
        Ok(transaction.commit()?)
    }
}

fn apply(transaction: &WriteTransaction, edits: Vec<IndexEdit>) -> Result<(), Error> {
    let (mut entries, mut tags) = (transaction.open_table(ENTRIES)?, transaction.open_table(TAGS)?);
    let (mut contents, mut trees) = (transaction.open_table(CONTENTS)?, transaction.open_table(TREES)?);
    for edit in edits {
        match edit {
            IndexEdit::Small(hash, content) => {
                entries.insert(store_hash(hash), &[COMPLETE, IN_INDEX, NO_TREE][..])?;
                contents.insert(store_hash(hash), &*content)?;
            }
            IndexEdit::Large(VerifiedFile { hash, mut size, tree }) => {
                let mut entry = vec![COMPLETE, IN_FILE];
                while size >= 0x80 {
                    entry.push(size as u8 | 0x80);
                    size >>= 7;
                }
                let place = match tree.as_deref() {
                    None => IN_FILE,
                    Some([]) => NO_TREE,
                    Some(tree) => trees.insert(store_hash(hash), tree).map(|_| IN_INDEX)?,
                };
                entry.extend([size as u8, place]);
                entries.insert(store_hash(hash), &*entry)?;
            }
            IndexEdit::Part(hash) => _ = entries.insert(store_hash(hash), &PART[..])?,
            IndexEdit::Remove(hash) => {
                entries.remove(store_hash(hash))?;
                trees.remove(store_hash(hash))?;
            }
            IndexEdit::SetTag(name, value) => {
                tags.insert(Tag::from(name), HashAndFormat::raw(Hash::from_bytes(value)))?;
            }
            IndexEdit::DeleteTag(name) => _ = tags.remove(Tag::from(name))?,
        }
    }
    Ok(())
}

/// Writes the tree of hashes of a file, and syncs the file if it has this hash: a crash may have come before its sync.
fn has_hash(file: &File, hash: BlobHash, tree: BaoTree, to: impl WriteAt) -> io::Result<bool> {
    let to = PreOrderOutboard { root: hash.0.into(), tree, data: to };
    if *outboard(BufReader::with_capacity(READ_BYTES, file), tree, to)?.as_bytes() != hash.0 {
        return Ok(false);
    }
    file.sync_all().map(|()| true)
}

/// Returns whether the content of the index is the cause of an error, and not a full disk or missing rights.
fn is_damage(error: &Error) -> bool {
    match error {
        Error::Io(error) => is_unreadable(error),
        Error::Corrupted(_) | Error::UpgradeRequired(_) => true,
        _ => false,
    }
}

fn is_unreadable(error: &io::Error) -> bool {
    // File systems report a wrong checksum with `BADMSG`.
    matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof)
        || matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG))
}
