//! Notes: what hubs sign about groups in addition to their records. A leaf gets only the note with its sync interval.

use super::fields::{UnreadFields, put_sized};
use super::group_record::{RecordSubject, group_subject};
use super::{GROUP_HUBS_COUNT_MAX, HubAddress, TrialResult};
use crate::id::{EndpointId, NodeName};
use crate::scope::Collections;

pub(super) const RIGHTS_NOTE: u8 = 9;
pub(super) const HUBS_NOTE: u8 = 10;
pub(super) const LINE_NOTE: u8 = 11;
pub(super) const TRIAL_NOTE: u8 = 12;
pub(super) const COPIES_NOTE: u8 = 13;
pub(super) const INTERVAL_NOTE: u8 = 14;
pub(super) const BUDGET_NOTE: u8 = 15;
pub(super) const SILENCE_NOTE: u8 = 16;
pub(super) const NOTE_KINDS: [u8; 8] =
    [RIGHTS_NOTE, HUBS_NOTE, LINE_NOTE, TRIAL_NOTE, COPIES_NOTE, INTERVAL_NOTE, BUDGET_NOTE, SILENCE_NOTE];

/// What a note states.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupNote {
    /// About the last edit of the rights of a group.
    Rights(RightsNote),
    /// About the last edit of its addresses.
    Hubs(HubsNote),
    /// The addresses in the enrollment line with this key.
    Line(EndpointId, Vec<AddressHash>),
    /// Which addresses work for the leaf with this key.
    Trial(EndpointId, TrialResult),
    /// What the leaf with this key can have on its disk.
    Copies(EndpointId, Collections),
    /// The sync interval of the group with this name, in milliseconds. With 0, its leaves stay connected.
    Interval(NodeName, u64),
    /// The monthly data budget of each leaf in the group with this name, in bytes; 0 for none.
    Budget(NodeName, u64),
    /// How long a leaf in the group with this name may be silent, in milliseconds; 0 for the default.
    Silence(NodeName, u64),
}

/// The edit of one part of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NotedEdit {
    pub(super) group: NodeName,
    /// The version of the part after the edit.
    pub(super) version: u64,
    /// Its version before, at the hub of the edit.
    pub(super) known_version: u64,
    /// The version with which the part competes: `version`, or a later one if an admin has set the same content again. The group gets it
    /// only when a rival turns up, so a repeated command makes no leaf outdated.
    pub(super) restated_version: u64,
}

/// Counts only while the rights of its group have the version of its edit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RightsNote {
    pub(super) edit: NotedEdit,
    /// Whether the edit has removed the group.
    pub(super) is_removed: bool,
    pub(super) order: Option<RemovalOrder>,
}

/// Orders the leaves of a group to remove all that no right has covered since the order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RemovalOrder {
    /// A leaf whose place has a greater version has joined the group after the order.
    pub(super) version: u64,
    /// All that `own` has had since.
    pub(super) own: Collections,
    /// All that `read` and `write` have had since.
    pub(super) shared: Collections,
}

/// Tells which leaves can depend on an address that their group no longer has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HubsNote {
    pub(super) edit: NotedEdit,
    /// For each hub: the first address that the group has dropped, and the version of the last edit that has dropped one.
    pub(super) dropped: Vec<(AddressHash, u64)>,
}

/// Stands for an address in a note, where long names would not fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressHash {
    pub(super) hub: u64,
    address: u64,
}

pub(super) fn short_hash(bytes: &[u8]) -> u64 {
    let hash = blake3::hash(bytes);
    u64::from_be_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))
}

impl AddressHash {
    pub(super) fn of(hub: &HubAddress) -> Self {
        Self { hub: short_hash(hub.name.as_str().as_bytes()), address: short_hash(hub.address.as_bytes()) }
    }

    pub(super) fn is_among(self, hubs: &[HubAddress]) -> bool {
        hubs.iter().any(|hub| Self::of(hub) == self)
    }

    fn put(self, out: &mut Vec<u8>) {
        out.extend([self.hub, self.address].map(u64::to_be_bytes).as_flattened());
    }

    fn read(fields: &mut UnreadFields<'_>) -> Option<Self> {
        Some(Self { hub: fields.number()?, address: fields.number()? })
    }
}

impl NotedEdit {
    pub(super) fn is_about(&self, version: u64) -> bool {
        [self.version, self.restated_version].contains(&version)
    }

    fn put(&self, out: &mut Vec<u8>) {
        put_sized(out, self.group.as_str().as_bytes());
        out.extend(
            [self.version, self.known_version, self.restated_version].map(u64::to_be_bytes).as_flattened(),
        );
    }

    fn read(fields: &mut UnreadFields<'_>) -> Option<Self> {
        Some(Self {
            group: fields.name()?,
            version: fields.number()?,
            known_version: fields.number()?,
            restated_version: fields.number()?,
        })
    }
}

/// Returns the subject of a note about a group.
pub(super) fn note_subject(kind: u8, group: &NodeName) -> RecordSubject {
    (kind, group_subject(group.as_str()).1)
}

impl GroupNote {
    pub(super) fn subject(&self) -> RecordSubject {
        match self {
            Self::Rights(note) => note_subject(RIGHTS_NOTE, &note.edit.group),
            Self::Hubs(note) => note_subject(HUBS_NOTE, &note.edit.group),
            Self::Line(key, _) => (LINE_NOTE, key.0),
            Self::Trial(key, _) => (TRIAL_NOTE, key.0),
            Self::Copies(key, _) => (COPIES_NOTE, key.0),
            Self::Interval(group, _) => note_subject(INTERVAL_NOTE, group),
            Self::Budget(group, _) => note_subject(BUDGET_NOTE, group),
            Self::Silence(group, _) => note_subject(SILENCE_NOTE, group),
        }
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Rights(RightsNote { edit, is_removed, order }) => {
                edit.put(out);
                out.push(u8::from(*is_removed));
                if let Some(RemovalOrder { version, own, shared }) = order {
                    out.extend(version.to_be_bytes());
                    put_sized(out, own.to_string().as_bytes());
                    put_sized(out, shared.to_string().as_bytes());
                }
            }
            Self::Hubs(HubsNote { edit, dropped }) => {
                edit.put(out);
                out.push(dropped.len() as u8);
                for (address, version) in dropped {
                    address.put(out);
                    out.extend(version.to_be_bytes());
                }
            }
            Self::Line(_, addresses) => {
                out.push(addresses.len() as u8);
                addresses.iter().for_each(|address| address.put(out));
            }
            Self::Trial(_, result) => out.extend(result.encode()),
            Self::Copies(_, copies) => put_sized(out, copies.to_string().as_bytes()),
            Self::Interval(group, number) | Self::Budget(group, number) | Self::Silence(group, number) => {
                put_sized(out, group.as_str().as_bytes());
                out.extend(number.to_be_bytes());
            }
        }
    }

    pub(super) fn read(kind: u8, key: EndpointId, fields: &mut UnreadFields<'_>) -> Option<Self> {
        Some(match kind {
            RIGHTS_NOTE => Self::Rights(RightsNote {
                edit: NotedEdit::read(fields)?,
                is_removed: fields.array()? != [0],
                order: fields.rest(|it| {
                    Some(RemovalOrder {
                        version: it.number()?,
                        own: it.collections()?,
                        shared: it.collections()?,
                    })
                })?,
            }),
            HUBS_NOTE => Self::Hubs(HubsNote {
                edit: NotedEdit::read(fields)?,
                dropped: fields
                    .list(GROUP_HUBS_COUNT_MAX, |it| Some((AddressHash::read(it)?, it.number()?)))?,
            }),
            LINE_NOTE => Self::Line(key, fields.list(GROUP_HUBS_COUNT_MAX, AddressHash::read)?),
            TRIAL_NOTE => Self::Trial(key, TrialResult::decode(std::mem::take(&mut fields.0))?),
            COPIES_NOTE => Self::Copies(key, fields.collections()?),
            INTERVAL_NOTE => Self::Interval(fields.name()?, fields.number()?),
            BUDGET_NOTE => Self::Budget(fields.name()?, fields.number()?),
            SILENCE_NOTE => Self::Silence(fields.name()?, fields.number()?),
            _ => return None,
        })
    }
}
