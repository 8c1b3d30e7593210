//! Limits of the core. Each name contains the unit.
//!
//! A limit that a peer or client can reach is checked before memory is allocated for its data.

/// Longest node name, `<cluster>/<hostname>` included, in bytes.
pub const NODE_NAME_BYTES_MAX: usize = 128;
/// Longest collection name, in bytes.
pub const COLLECTION_BYTES_MAX: usize = 64;
/// Longest document id within its collection, in bytes.
pub const DOCUMENT_ID_BYTES_MAX: usize = 192;
/// Largest document a client may write, as JSON text, in bytes.
pub const DOCUMENT_JSON_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Most fields and list elements of a document that a client writes. Two characters of a `$text` count as one element.
pub const DOCUMENT_ELEMENTS_COUNT_MAX: usize = 600_000;
/// Largest *oversized* document that a client may write, as JSON text, in bytes. Merges make such documents, beyond the limits
/// above. An edit may keep one oversized, and the import of an admin may create it.
pub const OVERSIZED_JSON_BYTES_MAX: usize = 3 * DOCUMENT_JSON_BYTES_MAX;
/// Most fields and list elements of an oversized document that a client writes.
pub const OVERSIZED_ELEMENTS_COUNT_MAX: usize = 2 * DOCUMENT_ELEMENTS_COUNT_MAX;
/// Most bytes that one edit adds to an oversized document. Without any, `9` could not become `10`.
pub const OVERSIZED_GROWTH_BYTES_MAX: usize = 1024;
/// Most fields and list elements that one edit adds to an oversized document.
pub const OVERSIZED_GROWTH_ELEMENTS_COUNT_MAX: usize = 64;

/// Returns the largest JSON that an edit may leave of a document with `present` bytes.
#[must_use]
pub fn edited_bytes_max(present: usize) -> usize {
    match present > DOCUMENT_JSON_BYTES_MAX {
        true => (present + OVERSIZED_GROWTH_BYTES_MAX).min(OVERSIZED_JSON_BYTES_MAX).max(present),
        false => DOCUMENT_JSON_BYTES_MAX,
    }
}

/// Returns the most elements that an edit may leave of a document with `present` elements.
pub(crate) fn edited_elements_max(present: usize) -> usize {
    match present > DOCUMENT_ELEMENTS_COUNT_MAX {
        true => {
            (present + OVERSIZED_GROWTH_ELEMENTS_COUNT_MAX).min(OVERSIZED_ELEMENTS_COUNT_MAX).max(present)
        }
        false => DOCUMENT_ELEMENTS_COUNT_MAX,
    }
}

/// Target size of a page of a collection, as JSON text, in bytes. A page ends with the document that reaches this size.
pub const PAGE_JSON_BYTES_TARGET: usize = 8 * 1024 * 1024;
/// A read that holds no more than this never waits for memory, in bytes. The number of connections limits the sum.
pub const SMALL_READ_BYTES_MAX: usize = 128 * 1024;
/// Deepest nesting of objects and lists in a document, in levels.
pub const DOCUMENT_DEPTH_LEVELS_MAX: usize = 64;
/// Largest JSON of a document that is kept with its change for live queries, in bytes.
pub const CONTENT_BYTES_MAX: usize = 4 * 1024;
/// Most newest changes that a version lists. Concurrent edits add newest changes, and the next local write joins them.
pub const VERSION_CHANGES_COUNT_MAX: usize = 16;
/// Most changes of a document's history in one answer.
pub const HISTORY_COUNT_MAX: usize = 100;
/// Most fields that the history names for one change.
pub const HISTORY_FIELDS_COUNT_MAX: usize = 32;
/// Most conflicts of a document in one answer.
pub const CONFLICTS_COUNT_MAX: usize = 1_000;
/// Number of actors in a document from which writes get no actor of their own any more. See [`CHUNK_CLOCKS_COUNT_MAX`].
pub const SHARED_ACTORS_COUNT_MAX: u64 = 1024;
/// Longest name of the author of a change, in bytes.
pub const AUTHOR_BYTES_MAX: usize = 256;
/// Number of the newest idempotency keys of a document that are known without its history.
pub const USED_KEYS_COUNT_MAX: usize = 1024;
/// Most steps of a patch.
pub const PATCH_STEPS_COUNT_MAX: usize = 10_000;
/// Most keys of one document in one index.
pub const INDEX_KEYS_COUNT_MAX: usize = 1024;
/// Longest key of an index, in bytes.
pub const INDEX_KEY_BYTES_MAX: usize = 256;
/// Most indexes that applications can define, for all collections together.
pub const INDEXES_COUNT_MAX: usize = 256;
/// Most fields of an index.
pub const INDEX_FIELDS_COUNT_MAX: usize = 4;
/// Most bytes of a text that count in the key of an index.
pub const INDEX_TEXT_BYTES_MAX: usize = 60;
/// Longest expression, in bytes.
pub const EXPRESSION_BYTES_MAX: usize = 64 * 1024;
/// Deepest nesting of an expression, in levels.
pub const EXPRESSION_LEVELS_MAX: usize = 32;
/// Most calculations and function calls in an expression.
pub const EXPRESSION_CALCULATIONS_COUNT_MAX: usize = 256;
/// Most memory for the passed values in an expression, in bytes (estimated). A value counts each time it is used.
pub const EXPRESSION_VALUES_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Most fields to which a document can be reduced.
pub const PROJECTION_FIELDS_COUNT_MAX: usize = 256;
/// Most fields by which documents are ordered.
pub const ORDER_FIELDS_COUNT_MAX: usize = 4;
/// Most bytes of a text that count when documents are ordered.
pub const ORDER_TEXT_BYTES_MAX: usize = 128;
/// Most groups of one aggregation.
pub const GROUPS_COUNT_MAX: usize = 10_000;
/// Most values that one aggregation computes for each group.
pub const AGGREGATES_COUNT_MAX: usize = 16;
/// Most collections with their own policy for referenced blobs.
pub const POLICY_COLLECTIONS_COUNT_MAX: usize = 256;
/// Most heads of a document in a frame. Each concurrent edit adds a head, and the next local write merges all heads.
pub const HEADS_COUNT_MAX: usize = 256;
/// Most operations of a change, in addition to one for each byte of its chunk. Only repetitions of an equal value take
/// no bytes, such as 50,000 times `null` in a list. Automerge needs about 1 KiB of memory for each operation.
pub const CHANGE_ROWS_COUNT_MAX: u64 = 64 * 1024;
/// Most rows in a column of a saved document, in addition to one for each byte of its chunk. Higher than for a change,
/// because a document has the rows of all its changes.
pub const SNAPSHOT_ROWS_COUNT_MAX: u64 = 512 * 1024;
/// Largest Automerge chunk after its columns are inflated, in bytes.
pub const CHUNK_INFLATED_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Most columns in one list of an Automerge chunk. Automerge writes at most 16.
pub const CHUNK_COLUMNS_COUNT_MAX: u64 = 32;
/// Most actors that an Automerge chunk lists. A node is a new actor each time it starts.
pub const CHUNK_ACTORS_COUNT_MAX: u64 = 64 * 1024;
/// Largest product of changes and actors in a saved document. Automerge keeps a clock for every 16 changes, with 4 bytes
/// for each actor, so this is 64 MiB of clocks.
pub const CHUNK_CLOCKS_COUNT_MAX: u64 = 256 * 1024 * 1024;
/// Most hashes of known changes in a `Want` frame.
pub const HAVE_COUNT_MAX: usize = 256;

/// Largest frame body on the wire, in bytes.
pub const FRAME_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Target size of a `Changes` frame, in bytes. More data is split into several frames.
pub const CHANGES_FRAME_BYTES_TARGET: usize = 1024 * 1024;
/// Most documents in one `Changes` frame.
pub const CHANGES_PER_FRAME_MAX: usize = 256;
/// Most ranges in one reconciliation frame.
pub const RANGES_PER_FRAME_MAX: usize = 1024;
/// Most documents listed in one reconciliation frame.
pub const ITEMS_PER_FRAME_MAX: usize = 1024;
/// Most documents of a range that is listed. A larger range is split.
pub const RANGE_ITEMS_MAX: usize = 8;
/// Most nodes in the audience of a change. The audience lists nodes that get the change from elsewhere.
pub const AUDIENCE_COUNT_MAX: usize = 64;
/// Most collections that a scope names in one direction.
pub const SCOPE_COLLECTIONS_COUNT_MAX: usize = 256;
/// Most entries in the scopes of a node.
pub const SCOPE_ENTRIES_COUNT_MAX: usize = 256;
/// Most documents of a scoped session whose last requested version is remembered.
pub const SCOPE_ASKED_COUNT_MAX: usize = 65_536;
/// Longest reason in a disconnect, in bytes.
pub const REASON_BYTES_MAX: usize = 256;

/// Bytes that each frame counts in addition to its length, so that many small frames are limited, too.
pub const FRAME_OVERHEAD_BYTES: usize = 512;

/// Returns how many bytes of the send window a frame of this length takes.
#[must_use]
pub const fn frame_cost_bytes(bytes: usize) -> usize {
    bytes + FRAME_OVERHEAD_BYTES
}

/// Size of the send window of a connection, in bytes. While the window is full, new changes are not pushed, and
/// reconciliation delivers them later.
pub const SEND_WINDOW_BYTES: usize = 4 * 1024 * 1024;
/// Most concurrent store reads for one connection.
pub const ANSWERS_IN_FLIGHT_MAX: usize = 3;
/// Most documents in one store read for a peer.
pub const ANSWER_BATCH_DOCUMENTS_MAX: usize = 256;

/// Repair data is passed to a connection only while fewer bytes than this are unsent, so that new changes are not
/// delayed.
pub const REPAIR_WINDOW_BYTES: usize = 256 * 1024;
/// Target size of one read of a large document, in bytes.
pub const LARGE_ANSWER_BYTES_TARGET: usize = 2 * 1024 * 1024;
/// Most documents in the repair queue of a connection. The next reconciliation finds the rest.
pub const QUEUE_DOCUMENTS_COUNT_MAX: usize = 128 * 1024;
/// Largest size of all names and hashes in the repair queue of a connection, in bytes.
pub const QUEUE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// How long a document with a change that exceeds the frame size is not read again, in milliseconds.
pub const UNSENDABLE_REST_MS: u64 = 60_000;
/// Most documents that are remembered because they cannot be sent.
pub const UNSENDABLE_COUNT_MAX: usize = 1024;

/// Larger changes cross a far connection in parts, and small ones pass them, in bytes.
pub const SMALL_CHANGE_BYTES_MAX: usize = 64_000;
/// Largest part of a large change, in bytes. An incomplete part is lost when the link breaks.
pub const PART_BYTES_MAX: usize = 16 * 1024;
/// Most parts of one frame. Each large chunk can have a short part at its end, and one before it.
pub const PARTS_COUNT_MAX: usize = 4 * FRAME_BYTES_MAX / PART_BYTES_MAX;
/// Most bytes of a lane that are compressed together.
pub const BLOCK_BYTES_MAX: usize = 64 * 1024;

/// Largest request for an ack, in bytes.
pub const CONFIRM_BYTES_MAX: usize = 16 * 1024;
/// Most requests for acks from one peer that wait for a commit. A further request replaces the oldest one.
pub const CONFIRMS_PER_LINK_MAX: usize = 8 * 1024;
/// Most heads in all waiting requests for acks from one peer. A further request replaces the oldest ones.
pub const CONFIRM_HEADS_PER_LINK_MAX: usize = 32 * 1024;

/// Largest history of an access rule that is sent together with each new document, in bytes. Documents whose rule is larger
/// reach peers by a reconciliation.
pub const RULE_BYTES_MAX: usize = 32 * 1024;
/// How long restricted writes wait for the rules of a new connection, in milliseconds. A peer that does not answer is broken.
pub const RULE_ANSWER_MS_MAX: u64 = 10_000;

/// Largest gossip message in a frame, in bytes.
pub const GOSSIP_BYTES_MAX: usize = 72 * 1024;

/// Most known peers, connected or not.
pub const PEERS_COUNT_MAX: usize = 16 * 1024;
/// Most connections of a node in a large formation. Further peers are rejected, unless this node needs them.
pub const LINKS_COUNT_MAX: usize = 256;
/// Most leaves that are connected to one hub, unless an operator sets another number.
pub const LEAVES_COUNT_DEFAULT: usize = 10_000;
/// Most leaves of which a node keeps a report.
pub const LEAF_REPORTS_COUNT_MAX: usize = 100_000;
/// Most reports of leaves in one frame.
pub const LEAF_REPORTS_PER_FRAME_MAX: usize = 256;
/// Shortest sync interval of a leaf that sleeps, in milliseconds.
pub const SYNC_INTERVAL_MS_MIN: u64 = 10_000;
/// Longest sync interval of such a leaf, in milliseconds.
pub const SYNC_INTERVAL_MS_MAX: u64 = 12 * 3_600_000;
/// Shortest silence limit of a group, in milliseconds.
pub const SILENCE_LIMIT_MS_MIN: u64 = 60_000;
/// Longest silence limit of a group, in milliseconds.
pub const SILENCE_LIMIT_MS_MAX: u64 = 365 * 86_400_000;

/// Smallest formation secret, in bytes.
pub const SECRET_BYTES_MIN: usize = 16;
/// Largest formation secret, in bytes.
pub const SECRET_BYTES_MAX: usize = 1024;
/// Most secrets that a node trusts at the same time.
pub const SECRETS_COUNT_MAX: usize = 3;
/// Largest invitation, in bytes. Its text fits into a QR code.
pub const INVITATION_BYTES_MAX: usize = 1_700;
/// Largest record of the member list, in bytes.
pub const MEMBER_RECORD_BYTES_MAX: usize = 1024;
/// Most records of the member list in one frame. Their signatures are checked at once.
pub const MEMBERS_PER_FRAME_MAX: usize = 128;
/// Number of parts in which two different member lists are compared.
pub const MEMBER_PARTS_COUNT: u8 = 64;
/// How long an unneeded connection stays open, in milliseconds.
pub const LET_GO_MS: u64 = 3_000;
/// How long an unneeded connection stays open while data is in transit, in milliseconds.
pub const LET_GO_MS_MAX: u64 = 60_000;
/// Most addresses that are stored for one peer.
pub const PEER_ADDRESSES_COUNT_MAX: usize = 16;
/// Shortest wait before a peer is dialed again, in milliseconds.
pub const DIAL_RETRY_MS_MIN: u64 = 200;
/// Longest wait before a peer is dialed again, in milliseconds.
pub const DIAL_RETRY_MS_MAX: u64 = 15_000;
/// Longest pause before anything that keeps failing is tried again, in milliseconds.
pub const BACKOFF_MS_MAX: u64 = 1_800_000;
/// Longest wait before a recently connected peer is dialed again, in milliseconds.
pub const DIAL_RETRY_RECENT_MS_MAX: u64 = 2_000;
/// How long a peer counts as recently connected, in milliseconds.
pub const DIAL_RECENT_MS: u64 = 600_000;
/// Wait before a dial that most likely fails and that no data waits for, in milliseconds.
pub const DIAL_RARE_MS: u64 = 300_000;
/// Most dials of unauthenticated peers in the first [`NEW_PEER_DIALS_EVERY_MS`], when there are more peers than a node
/// connects to. The number doubles in each further period, up to [`NEW_PEER_DIALS_COUNT_MAX`].
pub const NEW_PEER_DIALS_COUNT_MIN: usize = 4;
/// Most dials of unauthenticated peers in any [`NEW_PEER_DIALS_EVERY_MS`].
pub const NEW_PEER_DIALS_COUNT_MAX: usize = 32;
/// Period for which dials of unauthenticated peers are counted, in milliseconds.
pub const NEW_PEER_DIALS_EVERY_MS: u64 = 250;
/// How long a node reports a second process with its name after the last sign of that process, in milliseconds. While
/// both run, they take over each other's connections more often than this.
pub const IDENTITY_QUIET_MS: u64 = 60_000;
/// Shortest time between two reports of a second process with this node's name, in milliseconds.
pub const IDENTITY_REPORT_EVERY_MS: u64 = 10_000;
/// How long a peer is refused after its second protocol violation, in milliseconds. Each further violation doubles the
/// time.
pub const BROKEN_WAIT_MS_MIN: u64 = 1_000;
/// Longest time for which a peer is refused after protocol violations, in milliseconds.
pub const BROKEN_WAIT_MS_MAX: u64 = 300_000;
/// Time without protocol violations after which earlier ones are forgotten, in milliseconds.
pub const BROKEN_FORGET_MS: u64 = 600_000;
/// Most ranges, documents and changes that a peer can request beyond what it was offered since this node's last
/// `Probe`. Repeated and late frames stay below this limit.
pub const UNOFFERED_COUNT_MAX: u64 = 8 * 1024;
/// Most reconciliations without progress that a peer can start in a row.
pub const ROUNDS_FUTILE_COUNT_MAX: u32 = 64;
/// Interval after which a peer can start one more reconciliation without progress, in milliseconds. A peer that backs
/// off never reaches the limit.
pub const ROUND_FUTILE_EVERY_MS: u64 = RECONCILE_EVERY_MS / 2;
/// A peer that reads no data for this long is disconnected, in milliseconds.
pub const NOT_READING_MS_MAX: u64 = 120_000;
/// A peer that does not answer a reconciliation for this long is disconnected, in milliseconds. A slow disk needs less.
pub const NOT_ANSWERING_MS_MAX: u64 = 300_000;
/// Most quarantined documents of all peers.
pub const QUARANTINE_COUNT_MAX: usize = 1024;
/// Most quarantined documents of one peer.
pub const QUARANTINE_PER_PEER_COUNT_MAX: usize = 256;
/// Most refused variants of one document that are remembered for a peer. After that, the document is dropped unread.
pub const QUARANTINE_HASHES_COUNT_MAX: usize = 8;
/// How long a document with too many refused variants is dropped unread, in milliseconds.
pub const QUARANTINE_REST_MS: u64 = 600_000;
/// Shortest time between two requests for the same refused version of a document, in milliseconds.
pub const QUARANTINE_ASK_MS: u64 = 60_000;
/// How long the node with the larger id waits for the other one to dial, in milliseconds. Enough for one handshake on a
/// local network. A longer wait would delay a node that has just started, because its peers do not know its address.
pub const DIAL_GRACE_MS: u64 = 10;
/// Interval between two reconciliations with a connected peer, in milliseconds.
pub const RECONCILE_EVERY_MS: u64 = 5_000;

/// Most links listed in a presence record.
pub const LINKS_PER_RECORD_MAX: usize = 64;
/// Longest role or version in a presence record, in bytes.
pub const LABEL_BYTES_MAX: usize = 32;
/// Largest epoch, age or uptime in a presence record, in milliseconds. About 8,900 years.
pub const PRESENCE_MS_MAX: u64 = 1 << 48;
/// Most presence records in one frame.
pub const PRESENCE_RECORDS_PER_FRAME_MAX: usize = 64;
/// Most presence records that one frame offers or requests.
pub const PRESENCE_VERSIONS_PER_FRAME_MAX: usize = 1_024;
/// In a formation with far links, the interval at which presence records are renewed is this many times longer.
pub const PRESENCE_FAR_REFRESH_FACTOR: u64 = 10;
/// [`PRESENCE_QUALITY_EVERY_MS`] for a formation with far links, in milliseconds.
pub const PRESENCE_FAR_QUALITY_EVERY_MS: u64 = 300_000;
/// Most nodes whose presence record is stored.
pub const PRESENCE_RECORDS_COUNT_MAX: usize = 16_384;
/// Presence records wait while a connection has at least this many unsent bytes.
pub const PRESENCE_WINDOW_BYTES: usize = SEND_WINDOW_BYTES / 4;
/// Link changes within this time are published in one presence record, in milliseconds.
pub const PRESENCE_COALESCE_MS: u64 = 200;
/// Shortest interval at which an unchanged presence record is renewed, in milliseconds.
pub const PRESENCE_REFRESH_MS_MIN: u64 = 60_000;
/// In large formations, the renewal interval is this long for each node, in milliseconds.
pub const PRESENCE_REFRESH_MS_PER_NODE: u64 = 100;
/// The links in a presence record are ignored if the record is older than this many renewal intervals.
pub const PRESENCE_STALE_PERIODS: u64 = 3;
/// Time after which an unreachable node, or a node that left, is forgotten, in milliseconds.
pub const PRESENCE_FORGET_MS: u64 = 24 * 60 * 60 * 1000;
/// Shortest time between two presence records that only report a new round-trip time or loss, in milliseconds.
pub const PRESENCE_QUALITY_EVERY_MS: u64 = 10_000;
/// Shortest time between two refutations of records that another process published under this node's name, in
/// milliseconds.
pub const PRESENCE_OUTBID_EVERY_MS: u64 = 5_000;
/// Smallest difference of two round-trip times that is published, in microseconds.
pub const RTT_CHANGE_US_MIN: u64 = 2_000;
/// Smallest difference of two loss rates that is published, in packets per thousand.
pub const LOSS_CHANGE_PER_MILLE_MIN: u16 = 20;
/// Nodes that are lost or found within this time are reported in one event, in milliseconds.
pub const PARTITION_SETTLE_MS: u64 = 500;
/// Most nodes named in one partition or healed event. The event also has the total number.
pub const PARTITION_NAMES_MAX: usize = 64;

/// Before a shutdown, a peer that requests nothing for this long has everything, in milliseconds. A few round trips are
/// added.
pub const LEAVE_QUIET_MS: u64 = 2_000;
/// Default size of the cache for loaded documents, in bytes (estimated).
pub const DOCUMENT_CACHE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// A document larger than the cache size divided by this number is not cached.
pub const DOCUMENT_CACHE_PART_MAX: usize = 4;
/// Largest content of a new document that is stored and sent as a change, in bytes. A larger one is a
/// compressed snapshot.
pub const SINGLE_CHANGE_BYTES_MAX: usize = 1024;
/// Most bytes of a commit that peers get before it has finished.
pub const EARLY_BYTES_MAX: usize = 32 * 1024;
/// Largest content that is written without Automerge, and largest such change of a peer, in bytes.
pub const HEAD_STATE_BYTES_MAX: usize = 16 * 1024;
/// Most operations of a change that is made or merged without Automerge.
pub const HEAD_STATE_OPERATIONS_COUNT_MAX: usize = 1024;
/// Most memory of a document that can be changed without Automerge, in bytes (estimated).
pub const HEAD_STATE_MEMORY_BYTES_MAX: usize = 256 * 1024;
/// Most authors of a document that are known without its history, in addition to this node.
pub const HEAD_STATE_AUTHORS_COUNT_MAX: usize = 64;
/// Changes of one document at which a node suggests a collection without history.
pub const OUTGROWN_CHANGES_COUNT: u64 = 10_000;
/// Most operations that a client's write puts into one change. Automerge needs up to 1 KiB of memory for each of them until the
/// change is complete.
pub const PART_OPERATIONS_COUNT_MAX: usize = 32 * 1024;
/// Longest time for which the writer works with Automerge on one document or one group of writes, in microseconds (estimated). Other
/// threads do work that takes longer.
pub const LIGHT_READ_US_MAX: u64 = 10_000;
/// Most operations of a loaded document that the writer changes itself.
pub const LIGHT_OPERATIONS_COUNT_MAX: u64 = 32 * 1024;
/// Other threads parse the text of documents from this size on, in bytes.
pub const DEFERRED_TEXT_BYTES_MIN: usize = 16 * 1024;
/// Other threads load documents whose stored chunks have more bytes than this.
pub const DEFERRED_CHUNKS_BYTES_MIN: u64 = 256 * 1024;
/// Most memory for work on large documents at the same time, in bytes (estimated).
pub const LARGE_WORK_BYTES_MAX: u64 = 112 * 1024 * 1024;
/// Most memory for the changes that Automerge gets at a time, in bytes (estimated).
pub const CHANGES_WORK_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Work on a document counts as large from this memory on, in bytes (estimated).
pub const LARGE_WORK_BYTES_MIN: u64 = 4 * 1024 * 1024;
/// Increments of a document are merged into a snapshot when there are more than this many, and when they also exceed
/// [`INCREMENTS_TO_SNAPSHOT_RATIO`].
pub const INCREMENTS_COUNT_MIN: u32 = 16;
/// Ratio of the size of all increments to the size of the snapshot, above which the increments can be merged.
pub const INCREMENTS_TO_SNAPSHOT_RATIO: u64 = 1;
/// A document is busy if its last write is at most this old, in milliseconds.
pub const BUSY_PAUSE_MS_MAX: u64 = 10_000;

/// Longest text with the rights of a principal, in bytes.
pub const RIGHTS_BYTES_MAX: usize = 4 * 1024;

/// Most gossip messages that wait for a connection to one peer.
pub const GOSSIP_WAITING_MESSAGES_MAX: usize = 32;
/// Most peers for which gossip messages wait.
pub const GOSSIP_WAITING_PEERS_MAX: usize = 64;

const _: () = {
    assert!(DOCUMENT_JSON_BYTES_MAX * 2 <= FRAME_BYTES_MAX);
    assert!(OVERSIZED_JSON_BYTES_MAX + DOCUMENT_JSON_BYTES_MAX <= FRAME_BYTES_MAX);
    assert!(CHANGES_FRAME_BYTES_TARGET < SEND_WINDOW_BYTES);
    assert!(SEND_WINDOW_BYTES < FRAME_BYTES_MAX);
    assert!(REPAIR_WINDOW_BYTES < SEND_WINDOW_BYTES / 2);
    assert!(RULE_BYTES_MAX < GOSSIP_BYTES_MAX / 2);
    assert!(PRESENCE_WINDOW_BYTES < SEND_WINDOW_BYTES);
    assert!(BROKEN_WAIT_MS_MAX < BROKEN_FORGET_MS);
    assert!(3 * DIAL_RETRY_MS_MAX < IDENTITY_QUIET_MS);
    assert!(HEADS_COUNT_MAX <= CONFIRM_HEADS_PER_LINK_MAX);
    assert!(
        8 + 2 + COLLECTION_BYTES_MAX + 1 + DOCUMENT_ID_BYTES_MAX + 2 + HEADS_COUNT_MAX * 32
            <= CONFIRM_BYTES_MAX
    );
    assert!(RANGE_ITEMS_MAX <= ITEMS_PER_FRAME_MAX);
    assert!(COLLECTION_BYTES_MAX + 1 + DOCUMENT_ID_BYTES_MAX <= u16::MAX as usize);
};
