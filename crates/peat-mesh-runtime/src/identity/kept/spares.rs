//! Space for the file `membership` on a full disk. Without a renewal, a leaf could not deliver its writes after a change of the secret.
//!
//! The leaf overwrites a spare file, and swaps it with `membership`. That is atomic, and frees no block that another program could take.
//! The first swap leaves a small spare or none, so there are two. From then on, both sides of a swap have the whole size.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use peat_mesh_core::membership::{ANSWER_BYTES_MAX, KeptMembership};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::NAME;
use crate::files::private;

const SPARES: [&str; 2] = ["membership.spare-1", "membership.spare-2"];
const SPARE_BYTES: usize = ANSWER_BYTES_MAX;

fn bytes_of(spare: &Path) -> usize {
    fs::metadata(spare).map_or(0, |file| file.len().min(SPARE_BYTES as u64) as usize)
}

/// Creates the spare files, as far as the disk has space.
pub(crate) fn reserve(folder: &Path) {
    for spare in SPARES.map(|name| folder.join(name)).iter().filter(|it| bytes_of(it) < SPARE_BYTES) {
        // The next start or renewal tries again.
        let _ = overwrite(spare, &vec![0; SPARE_BYTES]);
    }
}

/// Replaces the file `membership` without taking space.
pub(super) fn swap_in(folder: &Path, kept: &KeptMembership) -> io::Result<()> {
    let [first, second] = SPARES.map(|name| folder.join(name));
    let (spare, path) = (std::cmp::max_by_key(first, second, |it| bytes_of(it)), folder.join(NAME));
    // Until the last swap is on disk, a power cut would make this spare the real file again.
    File::open(folder)?.sync_all()?;
    overwrite(&spare, &kept.encode_padded(bytes_of(&spare)))?;
    // The file can be missing, and some file systems cannot swap.
    renameat_with(CWD, &spare, CWD, &path, RenameFlags::EXCHANGE).or_else(|_| fs::rename(&spare, &path))
}

fn overwrite(spare: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = private::create_file().truncate(false).open(spare)?;
    file.write_all(bytes)?;
    file.set_len(bytes.len() as u64)?;
    file.sync_data()
}
