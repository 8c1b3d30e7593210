//! The file `members` in the data folder: one record of the member list on each line.
//!
//! Lines are only appended, so a crash or a full disk cannot lose earlier ones. The lines of a secret that this node no longer
//! trusts stay, and count again if the secret comes back.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use peat_mesh_core::membership::{Keyring, MemberList, MemberRecord};
use tokio::sync::{mpsc, watch};
use tracing::warn;

use crate::files::private;
use crate::files::text::decode_lossy;
use crate::node::StoredMembers;

const NAME: &str = "members";
/// Wait after a failed write.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Returns the records of the keyring and of the file.
pub(super) fn load(folder: &Path, keyring: &Arc<Keyring>) -> io::Result<Arc<MemberList>> {
    let bytes = match std::fs::read(folder.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        bytes => bytes?,
    };
    let text = decode_lossy(&bytes);
    let lines = (1_usize..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
    let lines: Vec<_> = lines.map(|(number, line)| (number, MemberRecord::parse(line))).collect();
    let stored: Vec<_> = lines.iter().filter_map(|(_, record)| record.as_ref()).collect();
    let mut list = MemberList::new(keyring);
    // A revocation must outlast its line in the secret file.
    let new = list.records().filter(|record| list.is_revoked(record.key()) && !stored.contains(record));
    if let Err(cause) = append(folder, new) {
        warn!(%cause, "Cannot store the revocations of the secret file");
    }
    // Newest first, so that the signatures of replaced invitations are not checked.
    stored.iter().rev().for_each(|record| _ = list.add(record));
    // A record that a trusted secret has signed is in the list by now, unless its bytes have changed.
    let is_altered = |record: &MemberRecord| {
        list.lacks(record) && keyring.trusted().iter().any(|keys| keys.id() == record.signer())
    };
    let mut damaged = lines.iter().filter(|(_, record)| record.as_ref().is_none_or(is_altered));
    if let Some((first_line, _)) = damaged.next() {
        warn!(
            file = %folder.join(NAME).display(),
            first_line,
            lines = 1 + damaged.count(),
            "The member list has damaged lines, so this node can accept a revoked device until a peer sends the \
             list. Check `peat-mesh-node members`, revoke again what is missing, and delete these lines"
        );
    }
    Ok(Arc::new(list))
}

fn append<'a>(folder: &Path, records: impl Iterator<Item = &'a MemberRecord>) -> io::Result<()> {
    let lines: Vec<String> = records.map(ToString::to_string).collect();
    if lines.is_empty() {
        return Ok(());
    }
    let mut file = private::create_file().append(true).open(folder.join(NAME))?;
    // The last line is incomplete after a failed write.
    file.write_all(format!("\n{}\n", lines.join("\n")).as_bytes())?;
    file.sync_all()?;
    std::fs::File::open(folder)?.sync_all()
}

/// Stores each new list until the driver ends. The shutdown waits for `_parted`.
pub(super) async fn keep(
    folder: PathBuf,
    mut lists: watch::Receiver<Arc<MemberList>>,
    stored: watch::Sender<StoredMembers>,
    _parted: mpsc::Sender<()>,
) {
    let (mut on_disk, mut has_failed) = (Arc::clone(&stored.borrow().list), false);
    loop {
        tokio::select! {
            changed = lists.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(RETRY_AFTER), if has_failed => {}
        }
        let list = Arc::clone(&lists.borrow_and_update());
        let (folder, old, new) = (folder.clone(), Arc::clone(&on_disk), Arc::clone(&list));
        let write = move || append(&folder, new.records().filter(|record| old.lacks(record)));
        let Ok(written) = tokio::task::spawn_blocking(write).await else { return };
        match &written {
            Ok(()) => on_disk = Arc::clone(&list),
            Err(cause) if !has_failed => warn!(%cause, "Cannot store the member list, retrying"),
            Err(_) => {}
        }
        has_failed = written.is_err();
        stored.send_replace(StoredMembers { list, failure: written.err().map(|cause| cause.to_string()) });
    }
}
