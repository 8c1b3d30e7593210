//! The whole member list as lines of text, for a backup and its restore.

use peat_mesh_core::membership::{GroupFact, GroupRecord, ListRecord, MemberKind, MemberList, RecordSource};

use crate::node::{MemberError, Node};

/// The result of restoring lines of the member list.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoredMembers {
    /// The number of records that this node did not have.
    pub added_count: usize,
    /// Number of groups that were not restored, because they were not signed by one of this node's secrets or
    /// by a retired secret.
    pub lost_groups_count: usize,
}

/// Revocations come first, so a restore that ends early lets no stolen device in. The others need what is before them.
fn rank(record: &ListRecord) -> u8 {
    match record {
        ListRecord::Member(record) if record.kind() == MemberKind::Revoked => 0,
        ListRecord::Group(record) if matches!(record.fact(), GroupFact::Succession(_)) => 1,
        ListRecord::Group(record) if matches!(record.fact(), GroupFact::Group(_)) => 2,
        ListRecord::Member(_) => 3,
        ListRecord::Group(_) => 4,
    }
}

impl Node {
    /// Returns the member list as lines, in the order that [`Node::restore_member_lines`] expects. The lines
    /// contain no private keys.
    ///
    /// # Errors
    /// Fails if the caller is not an admin.
    pub async fn member_lines(&self) -> Result<Vec<String>, MemberError> {
        self.with_list(|_, list| {
            let members = list.records().cloned().map(ListRecord::Member);
            let mut all = Vec::from_iter(
                members
                    .chain(list.group_records().filter(|it| !it.is_note()).cloned().map(ListRecord::Group)),
            );
            all.sort_by_key(rank);
            Ok(all.iter().map(ToString::to_string).collect())
        })
        .await
    }

    /// Returns the lines of the member list that [`Node::member_lines`] leaves out, such as
    /// the addresses that work for each leaf.
    ///
    /// # Errors
    /// Fails if the caller is not an admin.
    pub async fn member_notes(&self) -> Result<Vec<String>, MemberError> {
        self.lines_of(|record| record.is_note() && !record.is_limit()).await
    }

    /// Returns the lines of the member list with the data budgets and silence limits of groups.
    ///
    /// # Errors
    /// Fails if the caller is not an admin.
    pub async fn member_budgets(&self) -> Result<Vec<String>, MemberError> {
        self.lines_of(GroupRecord::is_limit).await
    }

    async fn lines_of(&self, is_wanted: fn(&GroupRecord) -> bool) -> Result<Vec<String>, MemberError> {
        self.with_list(move |_, list| {
            Ok(list.group_records().filter(|it| is_wanted(it)).map(ToString::to_string).collect())
        })
        .await
    }

    /// Merges lines from a backup into the member list. Later changes and revocations are kept.
    ///
    /// Restore only a backup that you trust, because the node re-signs every revocation, and every group
    /// record that a retired secret signed.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, a line is not a record, or the list cannot be stored.
    pub async fn restore_member_lines(&self, lines: Vec<String>) -> Result<RestoredMembers, MemberError> {
        let parse = move |_: &Self, _: &MemberList| {
            lines.iter().map(|line| ListRecord::parse(line).ok_or(MemberError::Damaged)).collect()
        };
        let mut all: Vec<ListRecord> = self.with_list(parse).await?;
        all.sort_by_key(rank);
        let mut restored = RestoredMembers::default();
        for same in all.chunk_by(|one, other| rank(one) == rank(other)) {
            // A succession can be what makes the signer of another one count.
            loop {
                let records = same.to_vec();
                let new = self.with_list(move |_, list| Ok(news(list, records))).await?;
                let is_last = new.is_empty() || same.first().map(rank) != Some(1);
                restored.added_count += new.len();
                self.add_many_records(new).await?;
                if is_last {
                    break;
                }
            }
        }
        let list = self.member_list();
        let is_lost = |record: &&ListRecord| matches!(record, ListRecord::Group(it) if rank(record) == 2 && list.winner_for(it).is_none());
        restored.lost_groups_count = all.iter().filter(is_lost).count();
        Ok(restored)
    }
}

/// Returns the trusted records that a list lacks, and what it signs in place of the others.
fn news(list: &MemberList, records: Vec<ListRecord>) -> Vec<ListRecord> {
    let records = records.into_iter().map(|record| list.merge_for(&record).unwrap_or(record));
    let (mut trusted, others): (Vec<_>, Vec<_>) =
        records.filter(|record| list.lacks_any(record)).partition(|record| list.trusts(record));
    trusted.extend(list.carried_over(&others, RecordSource::Backup));
    trusted
}
