//! The files `members`, `groups`, `group-notes` and `group-budgets` in the data folder: one record of the member list on each line.
//!
//! Lines are only appended, so a crash or a full disk cannot lose earlier ones. The lines of a secret that this node no longer
//! trusts stay, and count again if the secret comes back.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use peat_mesh_core::membership::{GroupFact, GroupRecord, Keyring, ListRecord, MemberList, Succession};
use tokio::sync::{mpsc, watch};
use tracing::warn;

use crate::files::private;
use crate::files::text::decode_lossy;
use crate::node::StoredMembers;
use crate::tasks::spawn_blocking;

const MEMBERS: &str = "members";
const GROUPS: &str = "groups";
const NOTES: &str = "group-notes";
const BUDGETS: &str = "group-budgets";
/// A start rewrites the file of groups if it has this many replaced records, and they are most of it.
const REPLACED_COUNT_MIN: usize = 1_000;
/// Wait after a failed write.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Returns the records of the keyring and of the files, and those that the secrets of this start add.
pub(super) fn load(folder: &Path, keyring: &Arc<Keyring>) -> io::Result<Arc<MemberList>> {
    let mut list = MemberList::new(keyring);
    let of_keyring = list.clone();
    let mut stored = read(&folder.join(MEMBERS), &mut list)?;
    let mut groups = Vec::new();
    for path in [GROUPS, NOTES, BUDGETS].map(|name| folder.join(name)) {
        let records = read(&path, &mut list)?;
        if let Err(cause) = drop_replaced(&path, &records) {
            warn!(%cause, "Cannot rewrite the file of groups");
        }
        groups.extend(records);
    }
    // A revocation must outlast its line in the secret file.
    let revoked = of_keyring.records().filter(|record| of_keyring.is_revoked(record.key()));
    let revoked = Vec::from_iter(revoked.cloned().map(ListRecord::Member).filter(|it| !stored.contains(it)));
    stored.extend(groups);
    let on_disk = list.clone();
    list.complete_start(&stored);
    if let Err(cause) =
        append(folder, MEMBERS, revoked.iter()).and_then(|()| append_new(folder, &on_disk, &list))
    {
        warn!(%cause, "Cannot store the revocations of the secret file, or the records of a new secret");
    }
    Ok(Arc::new(list))
}

/// Returns the successions of secrets in the files, whichever secret has stored them.
pub(super) fn successions(folder: &Path) -> io::Result<Vec<Succession>> {
    let succession = |line: &str| match &ListRecord::parse(line)? {
        ListRecord::Group(record) if let GroupFact::Succession(found) = record.fact() => Some(found.clone()),
        _ => None,
    };
    Ok(decode_lossy(&content(&folder.join(GROUPS))?).lines().filter_map(succession).collect())
}

/// Returns the bytes of a file, which need not exist.
fn content(path: &Path) -> io::Result<Vec<u8>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        bytes => bytes,
    }
}

/// Adds the records of a file to a list. Returns all of them, also those of other secrets.
fn read(path: &Path, list: &mut MemberList) -> io::Result<Vec<ListRecord>> {
    let bytes = content(path)?;
    let text = decode_lossy(&bytes);
    let lines = (1_usize..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
    let lines: Vec<_> = lines.map(|(number, line)| (number, ListRecord::parse(line))).collect();
    // Newest first, so that the signatures of replaced records are not checked.
    lines.iter().rev().filter_map(|(_, record)| record.as_ref()).for_each(|record| _ = list.add_any(record));
    // A record that a trusted secret has signed is in the list by now, unless its bytes have changed.
    let is_altered = |record: &ListRecord| {
        list.lacks_any(record) && list.keyring().trusted().iter().any(|keys| keys.id() == record.signer())
    };
    let mut damaged = lines.iter().filter(|(_, record)| record.as_ref().is_none_or(is_altered));
    if let Some((first_line, _)) = damaged.next() {
        warn!(
            file = %path.display(),
            first_line,
            lines = 1 + damaged.count(),
            "The member list has damaged lines, so this node may accept a revoked device until a peer sends \
             the list. Check `peat-mesh-node members`, revoke again what is missing, and delete these lines"
        );
    }
    Ok(lines.into_iter().filter_map(|(_, record)| record).collect())
}

/// Rewrites the file of groups with the last record of each subject and secret. Each change of a group adds a record for each leaf.
fn drop_replaced(path: &Path, stored: &[ListRecord]) -> io::Result<()> {
    let records =
        stored.iter().filter_map(|it| if let ListRecord::Group(record) = it { Some(record) } else { None });
    let last = BTreeMap::from_iter(records.map(|record| (record.head(), record)));
    if stored.len() - last.len() < REPLACED_COUNT_MIN.max(last.len()) {
        return Ok(());
    }
    private::replace_file(path, |file| last.values().try_for_each(|record| writeln!(file, "{record}")))
}

fn append_new(folder: &Path, old: &MemberList, new: &MemberList) -> io::Result<()> {
    append(folder, MEMBERS, new.records_since(old))?;
    let records = Vec::from_iter(new.group_records_since(old));
    // Notes come first, because a holding without the result of its trial would hide a warning.
    [NOTES, BUDGETS, GROUPS]
        .into_iter()
        .try_for_each(|name| append(folder, name, records.iter().filter(|it| file_of(it) == name)))
}

fn file_of(record: &GroupRecord) -> &'static str {
    match record.is_note() {
        true if record.is_limit() => BUDGETS,
        true => NOTES,
        false => GROUPS,
    }
}

fn append(folder: &Path, name: &str, records: impl Iterator<Item = impl ToString>) -> io::Result<()> {
    let lines: Vec<String> = records.map(|record| record.to_string()).collect();
    if lines.is_empty() {
        return Ok(());
    }
    let mut file = private::create_file().append(true).open(folder.join(name))?;
    // The last line is incomplete after a failed write.
    file.write_all(format!("\n{}\n", lines.join("\n")).as_bytes())?;
    file.sync_all()?;
    std::fs::File::open(folder)?.sync_all()
}

/// Logs each edit that has lost against one whose author did not know it.
fn log_lost_edits(old: &MemberList, new: &MemberList) {
    let winners = new.group_records_since(old).filter(|record| new.winner_for(record) == Some(record));
    for lost in winners.filter_map(|winner| old.winner_for(winner).filter(|lost| new.has_overridden(lost))) {
        let what = match lost.fact() {
            GroupFact::Group(group) => format!("edit of group {}", group.name),
            GroupFact::Place(place) => format!("move of {} to group {}", place.name, place.group),
            _ => continue,
        };
        warn!(
            "The last {what} was overridden by one from another hub. Check `peat-mesh-node group list`, and repeat it"
        );
    }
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
        let write = move || append_new(&folder, &old, &new).inspect(|()| log_lost_edits(&old, &new));
        let Ok(written) = spawn_blocking(write).await else { return };
        match &written {
            Ok(()) => on_disk = Arc::clone(&list),
            Err(cause) if !has_failed => warn!(%cause, "Cannot store the member list, retrying"),
            Err(_) => {}
        }
        has_failed = written.is_err();
        stored.send_replace(StoredMembers { list, failure: written.err().map(|cause| cause.to_string()) });
    }
}
