//! The one question that a leaf asks a hub, and its answer. It enrolls a device, and changes its rights, its hubs and its secret.
//!
//! ```text
//! question  1 │ name │ list of records │ host name, if known
//! answer    1 │ verdict: u8 │ for a member: list of proofs │ list of successions │ list of { id of a secret, public token key }
//!                                           │ list of invitations without the private key │ list of records │ 1, if the hub turns the leaf away
//! ```
//!
//! TLS has proved the keys of both ends. The question has only public records, so a leaf can show it to any address.

use ed25519_dalek::VerifyingKey;

use super::fields::{UnreadFields, put_sized};
use super::invitation::Grant;
use super::{GroupRecord, ListRecord, MemberRecord, SecretId, Succession};
use crate::id::NodeName;
use crate::limits::SECRETS_COUNT_MAX;
use crate::wire::HostName;

/// Largest question, in bytes.
pub const QUESTION_BYTES_MAX: usize = 8 * 1024;
/// Largest answer, in bytes.
pub const ANSWER_BYTES_MAX: usize = 64 * 1024;
/// Most successions in an answer.
pub(super) const SUCCESSIONS_COUNT_MAX: usize = 128;
/// Most records in a question or an answer: an invitation, a place, a group and an enrollment for each secret, and a voucher.
const RECORDS_COUNT_MAX: usize = 4 * SECRETS_COUNT_MAX + 1;
const VERSION: u8 = 1;

/// What a leaf shows.
#[derive(Debug)]
pub(super) struct LeafQuestion {
    pub(super) name: NodeName,
    /// The most important ones first.
    pub(super) records: Vec<ListRecord>,
    pub(super) host: Option<HostName>,
}

/// Why a hub has given a leaf nothing. Nothing proves it, so it only decides what the leaf reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LeafRefusal {
    /// An admin must approve the device.
    #[error("this device is waiting for an admin to run `peat-mesh-node approve` on the hub")]
    Pending = 1,
    /// The key is revoked.
    #[error("the invitation of this node is revoked; it needs a new one")]
    Revoked = 2,
    /// The hub trusts none of the records, and has no place for the key.
    #[error("the hub has another secret, and this device is in none of its groups")]
    Stranger = 3,
    /// The node has no secret, or has not caught up yet.
    #[error("the node at this address is not a hub, or is still starting")]
    NoHub = 4,
    /// The answer is damaged, or no secret that the leaf trusts stands behind it.
    #[error("the hub has not proved a secret that this device trusts")]
    Unproved = 5,
}

/// What a hub tells a member.
#[derive(Debug)]
pub(super) struct RenewalAnswer {
    /// The records of the hub's own key, one for each secret.
    pub(super) proofs: Vec<MemberRecord>,
    pub(super) successions: Vec<Succession>,
    /// The secrets that the hub trusts, with the keys of their tokens.
    pub(super) logins: Vec<(SecretId, VerifyingKey)>,
    /// One for each secret of the hub, newest first. Empty for a leaf without a group.
    pub(super) grants: Vec<Grant>,
    pub(super) records: Vec<GroupRecord>,
    /// Whether the hub would refuse a session with the leaf now.
    pub(super) turns_away: bool,
}

impl LeafQuestion {
    /// Leaves out the records that do not fit, and the host name if that does not.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        put_sized(&mut out, self.name.as_str().as_bytes());
        let count_at = out.len();
        out.push(0);
        for record in self.records.iter().take(RECORDS_COUNT_MAX) {
            if out.len() + 2 + record.bytes().len() <= QUESTION_BYTES_MAX {
                put_sized(&mut out, record.bytes());
                out[count_at] += 1;
            }
        }
        if let Some(host) =
            self.host.as_ref().filter(|it| out.len() + 2 + it.as_str().len() <= QUESTION_BYTES_MAX)
        {
            put_sized(&mut out, host.as_str().as_bytes());
        }
        out
    }

    /// Ignores bytes after the host name, which later versions can use.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = UnreadFields(bytes.strip_prefix(&[VERSION])?);
        let name = fields.name()?;
        let records = fields.list(RECORDS_COUNT_MAX, |fields| ListRecord::decode(fields.sized()?))?;
        Some(Self { name, records, host: fields.text().and_then(HostName::new) })
    }
}

impl LeafRefusal {
    pub(crate) fn encode(self) -> Vec<u8> {
        vec![VERSION, self as u8]
    }
}

impl RenewalAnswer {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION, 0, self.proofs.len() as u8];
        self.proofs.iter().for_each(|proof| put_sized(&mut out, proof.bytes()));
        out.push(self.successions.len() as u8);
        out.extend(self.successions.iter().flat_map(Succession::encode));
        put_logins(&mut out, &self.logins);
        put_grants(&mut out, &self.grants, &self.records);
        out.extend(self.turns_away.then_some(1));
        out
    }

    /// Ignores further bytes, which later versions can use.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, LeafRefusal> {
        let read = |mut fields: UnreadFields<'_>| {
            let proofs = fields.list(SECRETS_COUNT_MAX, |fields| MemberRecord::decode(fields.sized()?))?;
            let successions = fields.list(SUCCESSIONS_COUNT_MAX, Succession::read)?;
            let (logins, (grants, records)) = (read_logins(&mut fields)?, read_grants(&mut fields)?);
            Some(Self {
                proofs,
                successions,
                logins,
                grants,
                records,
                turns_away: fields.0.starts_with(&[1]),
            })
        };
        let refusals =
            [LeafRefusal::Pending, LeafRefusal::Revoked, LeafRefusal::Stranger, LeafRefusal::NoHub];
        match bytes {
            [VERSION, 0, rest @ ..] => read(UnreadFields(rest)).ok_or(LeafRefusal::Unproved),
            _ => Err(refusals.into_iter().find(|it| bytes == it.encode()).unwrap_or(LeafRefusal::Unproved)),
        }
    }
}

pub(super) fn put_logins(out: &mut Vec<u8>, logins: &[(SecretId, VerifyingKey)]) {
    out.push(logins.len() as u8);
    out.extend(logins.iter().flat_map(|(secret, key)| secret.0.iter().chain(key.as_bytes())));
}

pub(super) fn read_logins(fields: &mut UnreadFields<'_>) -> Option<Vec<(SecretId, VerifyingKey)>> {
    fields.list(SECRETS_COUNT_MAX, |fields| {
        Some((SecretId(fields.array()?), VerifyingKey::from_bytes(&fields.array()?).ok()?))
    })
}

pub(super) fn put_grants(out: &mut Vec<u8>, grants: &[Grant], records: &[GroupRecord]) {
    out.push(grants.len() as u8);
    grants.iter().for_each(|grant| grant.put(out));
    out.push(records.len() as u8);
    records.iter().for_each(|record| put_sized(out, record.bytes()));
}

pub(super) fn read_grants(fields: &mut UnreadFields<'_>) -> Option<(Vec<Grant>, Vec<GroupRecord>)> {
    let grants = fields.list(SECRETS_COUNT_MAX, Grant::read)?;
    Some((grants, fields.list(RECORDS_COUNT_MAX, |fields| GroupRecord::decode(fields.sized()?))?))
}
