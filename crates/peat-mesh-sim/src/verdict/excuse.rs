//! The limits that the manual states, and the promises that each of them suspends.
//!
//! Never add or widen an excuse to make a seed pass. Whether a limit was reached must follow from what the simulator has done to the
//! machines, not from what a node has concluded.

use super::Promise;

/// Declares each excuse together with its section of the manual and its promises, so that none can be left without them.
macro_rules! excuses {
    ($($(#[$doc:meta])* $name:ident: $section:expr => $promises:pat,)*) => {
        /// A limit that the manual states.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Excuse {
            $($(#[$doc])* $name,)*
        }

        impl Excuse {
            /// All excuses.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the section that states the limit, relative to the folder `docs`.
            #[must_use]
            pub fn section(self) -> &'static str {
                match self {
                    $(Self::$name => $section,)*
                }
            }

            pub(super) fn covers(self, promise: Promise) -> bool {
                use Promise::*;
                match self {
                    $(Self::$name => matches!(promise, $promises),)*
                }
            }
        }
    };
}

const WRONG_CLOCKS: &str = "reference/lifecycle.md#limits-of-clock-correction";
const RESTORED_HUBS: &str = "guides/backup.md#after-a-hub-is-restored";

excuses! {
    /// The last disk with the write was replaced, or an admin has forced its eviction.
    OnlyCopyLost: "consistency.md#across-nodes" => Durability,
    /// The write builds on an erased one, and a node has reported it as dropped.
    DroppedByErasure: "guides/deleting.md#dropped-writes" => Durability,
    /// A leaf has taken its hub's version of a document that it may only read, or has dropped it on an admin's order.
    HubsDecide: RESTORED_HUBS => Durability,
    /// A leaf keeps a cut that the restored hubs have lost, so their edits of the earlier history don't apply there.
    CutLostByHubs: "guides/deleting.md#dropped-writes" => Delivery,
    /// A leaf keeps an old row back, because the hubs have probably deleted it.
    UnprovenDelete: "internals/adr/0023-hubs-decide.md#the-proof-of-a-delete" => Delivery,
    /// A hub rejects a marker because it doesn't know the secret that has signed it.
    UnknownMarkerKey: "guides/deleting.md#after-a-change-of-the-secret" => Integrity,
    /// The group refuses the collection of a write that the leaf has not uploaded yet.
    RefusedCollection: "reference/fleet.md#former-write-rights" => Delivery,
    /// The leaf has returned with nothing but a retired secret, so the hubs don't trust the permissions that it once had.
    RetiredSecret: "reference/fleet.md#a-planned-change-of-the-secret" => Delivery,
    /// The device has written under an enrollment line that has not admitted it.
    ForeignLine: "reference/limits.md#groups" => Delivery,
    /// The row has no room for the name of another removed field.
    ManyRemovedFields: "reference/lifecycle.md#concurrent-writes" => Order,
    /// The row has more writers than it can name, so a delete also removes old writes that it has not seen.
    ManyWriters: "internals/adr/0017-documents-without-history.md#rules" => Durability | Order | Lifetime,
    /// A restored node has written the document again. A row only names the last stamp of each node, so it cannot tell that write
    /// from the ones that the node has lost.
    RestoredWriter: "internals/adr/0017-documents-without-history.md#rules" => Durability | Order | Lifetime,
    /// A deadline is off by less than the difference of about a minute that nodes don't correct.
    SmallClockError: "reference/lifecycle.md#guarantees-despite-a-wrong-clock" => Durability | Order | Lifetime,
    /// A clock has been ahead for more than a day.
    ClockAheadForADay: WRONG_CLOCKS => Durability | Order | Lifetime | Expiry,
    /// Several clocks are ahead at the same time.
    ClocksAheadTogether: WRONG_CLOCKS => Durability | Order | Lifetime,
    /// A node has edited or merged the document while its time was ahead.
    EditWhileAhead: WRONG_CLOCKS => Durability | Order | Lifetime,
    /// The write has a stamp from the future.
    StampFromTheFuture: WRONG_CLOCKS => Expiry,
    /// A slow clock was set while its node was stopped.
    ClockSetWhileStopped: WRONG_CLOCKS => Durability | Order | Lifetime,
    /// A node with the secret has restarted before it ever had a peer.
    NeverHadAPeer: WRONG_CLOCKS => Durability | Order | Lifetime,
    /// A node with a slow clock has sent its writes to peers that could not correct it.
    SentWithSlowClock: WRONG_CLOCKS => Durability | Order | Lifetime,
    /// The clock has stood still while the device was off.
    ClockStoodStill: WRONG_CLOCKS => Expiry,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_excuse_cites_a_section_that_exists() {
        for excuse in Excuse::ALL {
            let (page, anchor) = excuse.section().split_once('#').unwrap();
            let path = format!("{}/../../docs/{page}", env!("CARGO_MANIFEST_DIR"));
            let text = std::fs::read_to_string(path).unwrap();
            let headings = text.lines().filter(|line| line.starts_with('#'));
            let mut anchors = headings.map(|line| line.trim_start_matches(['#', ' ']).to_lowercase());
            assert!(anchors.any(|it| it.replace(' ', "-") == anchor), "{excuse:?}: {page} has no #{anchor}");
        }
    }
}
