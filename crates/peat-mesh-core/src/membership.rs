//! Who belongs to a formation: every holder of its secret, and every key that the secret has invited and not revoked.
//!
//! - `text`, `keyring`: the lines of a secret file, which are secrets (`root`), `invitation`s and revocations.
//! - `record`, `list`: what a secret has signed about keys, with their `rights`. `signatures` verifies them.
//! - `group`, `group_record`, `group_note`, `succession`, `enrollment`: what lets hubs manage leaves. A leaf asks its `question`, and has `kept` the answer.
//!   In a `trial`, it finds out which addresses of its group work.
//! - `greeting`: how nodes prove their membership, and name their `capabilities`.

mod capabilities;
mod enrollment;
mod fields;
mod greeting;
mod group;
mod group_note;
mod group_record;
#[cfg(test)]
mod group_tests;
mod invitation;
mod kept;
mod keyring;
mod list;
mod pending;
mod question;
mod record;
mod rights;
mod root;
mod signatures;
mod succession;
#[cfg(test)]
mod tests;
mod text;
mod trial;

pub use capabilities::{Capabilities, TOO_OLD_REASON, is_too_old};
pub use enrollment::{EnrollmentLine, derived_name};
pub use greeting::{Admission, GREETING_HEADER_BYTES, Greeting, NodeKeys, ProofError};
pub use group::{GROUP_HUBS_COUNT_MAX, Group, GroupEdit, GroupError, HubAddress};
pub use group_note::GroupNote;
pub use group_record::{
    ConfirmedHolding, Enrollment, GROUP_RECORD_BYTES_MAX, GroupFact, GroupRecord, LeafHolding, LeafPlace,
    ListRecord,
};
pub use invitation::{FirstPeer, Invitation};
pub use kept::mismatch::IdentityMismatch;
pub use kept::{KeptMembership, LeafStanding, RestartNeed};
pub use keyring::{Keyring, SignError};
pub(crate) use list::{Asker, Enrolling};
pub use list::{GroupRule, ListHash, MemberList, RecordSource, ReturnObstacle};
pub use pending::{
    PENDING_COUNT_MAX, PENDING_PER_ORIGIN_COUNT_MAX, PendingDevice, PendingDevices, PendingReason,
    PendingVisits,
};
pub use question::{ANSWER_BYTES_MAX, LeafRefusal, QUESTION_BYTES_MAX};
pub use record::{MemberKind, MemberRecord};
pub use rights::MemberRights;
pub use root::{PublicKeys, RootSecret, SecretId};
pub(crate) use signatures::is_signed;
pub use succession::Succession;
pub use text::SecretError;
pub use trial::{TrialOrder, TrialResult};
