//! Finds the documents in which the copy of a client differs from the result of a query, without naming all of them.
//!
//! The hash of its id gives each document a path of hex digits. A part is all documents whose path begins with some digits.
//! The client asks for smaller and smaller parts, as long as their digests differ from its own.

use std::collections::{BTreeMap, HashMap};

use peat_mesh_runtime::{Denial, Filter, LiveEvent, Node};
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use crate::error::ApiError;
use crate::routes::conflicts::conflict_flag;

/// Most parts in one request.
const PARTS_COUNT_MAX: usize = 512;
/// Most digits of a part. A path has one more.
const PART_DIGITS_MAX: usize = 7;
/// Most documents of a part that the answer names.
const NAMED_COUNT_MAX: usize = 16;

/// The response to `compare`.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Comparison)]
pub(crate) struct ComparedParts {
    /// `compared`.
    #[serde(rename = "type")]
    kind: &'static str,
    query: String,
    /// In the order of the request.
    parts: Vec<ComparedPart>,
}

/// One compared part, in which only one of the two fields is set.
#[derive(Debug, Serialize, ToSchema)]
struct ComparedPart {
    /// The version of each id, if the part has up to 16 documents.
    #[serde(skip_serializing_if = "Option::is_none")]
    versions: Option<BTreeMap<String, String>>,
    /// For a larger part, the digest of each of the 16 subparts that have one more digit.
    #[serde(skip_serializing_if = "Option::is_none")]
    digests: Option<Vec<u32>>,
}

#[derive(Clone, Default)]
struct PartSummary {
    /// Stops growing when it has one more than an answer names.
    versions: BTreeMap<String, String>,
    digests: [u32; 16],
}

/// The parts that a client asks for.
#[derive(Debug)]
pub(super) struct WantedParts {
    /// The index of each part, by the number of its digits and their value.
    indexes: HashMap<(usize, u64), usize>,
    /// Another seed gives other hashes, so a collision does not last.
    seed: u32,
    /// Whether versions say if their documents have conflicts. Late work changes these without a new version.
    wants_conflicts: bool,
}

impl WantedParts {
    pub(super) fn parse(parts: &[String], seed: u32, wants_conflicts: bool) -> Result<Self, ApiError> {
        let key = |part: &String| {
            let value = |value, digit: char| Some(value * 16 + u64::from(digit.to_digit(16)?));
            Some(part.len())
                .filter(|digits| *digits <= PART_DIGITS_MAX)
                .zip(part.chars().take(PART_DIGITS_MAX).try_fold(0, value))
        };
        let indexes: HashMap<_, _> = parts.iter().filter_map(key).zip(0..).collect();
        if indexes.len() != parts.len() || parts.len() > PARTS_COUNT_MAX {
            return Err(ApiError::Malformed(format!(
                "a comparison can have at most {PARTS_COUNT_MAX} different parts, each of up to \
                 {PART_DIGITS_MAX} hex digits"
            )));
        }
        Ok(Self { indexes, seed, wants_conflicts })
    }

    /// Reads the result of the query, and returns the text of the answer.
    pub(super) async fn compare(
        self,
        node: &Node,
        query: String,
        collection: &str,
        filter: Option<Filter>,
    ) -> Result<String, ApiError> {
        let summaries = match self.summaries(node, collection, filter).await {
            // The live query of a copy is empty, too, if the invitation lacks the collection.
            Err(ApiError::Denied(Denial::OtherPart { .. })) => {
                vec![PartSummary::default(); self.indexes.len()]
            }
            summaries => summaries?,
        };
        let part = |PartSummary { versions, digests }| match versions.len() {
            ..=NAMED_COUNT_MAX => ComparedPart { versions: Some(versions), digests: None },
            _ => ComparedPart { versions: None, digests: Some(digests.to_vec()) },
        };
        Ok(super::text(&ComparedParts {
            kind: "compared",
            query,
            parts: summaries.into_iter().map(part).collect(),
        }))
    }

    async fn summaries(
        &self,
        node: &Node,
        collection: &str,
        filter: Option<Filter>,
    ) -> Result<Vec<PartSummary>, ApiError> {
        let collection = node.collection::<Value>(collection)?;
        let request = collection.watch();
        let mut live = match filter {
            Some(filter) => request.filter(filter).await?,
            None => request.await?,
        };
        let mut summaries = vec![PartSummary::default(); self.indexes.len()];
        loop {
            match live.next().await?.ok_or(ApiError::Stopping)? {
                LiveEvent::Enter(document, None) => {
                    let id = document.doc.key();
                    let is_wanted = self.wants_conflicts && self.places(id).next().is_some();
                    let mark = match conflict_flag(is_wanted, &collection, id).await? {
                        Some(Some(true)) => "!",
                        Some(None) => "?",
                        Some(Some(false)) | None => "",
                    };
                    self.add(&mut summaries, id, &format!("{}{mark}", document.version));
                }
                LiveEvent::Reset => summaries.fill(PartSummary::default()),
                // The snapshot has ended. The live query of the client reports all later changes.
                _ => return Ok(summaries),
            }
        }
    }

    /// Returns the index of each wanted part that has an id, with the next digit of its path.
    fn places(&self, id: &str) -> impl Iterator<Item = (usize, usize)> {
        let path = u64::from(hash(self.seed, &[id]));
        (0..=PART_DIGITS_MAX).filter_map(move |digits| {
            let longer = path >> (4 * (PART_DIGITS_MAX - digits));
            Some((*self.indexes.get(&(digits, longer >> 4))?, (longer & 15) as usize))
        })
    }

    fn add(&self, summaries: &mut [PartSummary], id: &str, version: &str) {
        for (index, digit) in self.places(id) {
            let PartSummary { versions, digests } = &mut summaries[index];
            let digest = &mut digests[digit];
            *digest = digest.wrapping_add(hash(self.seed, &[id, "/", version]));
            if versions.len() <= NAMED_COUNT_MAX {
                versions.insert(id.to_owned(), version.to_owned());
            }
        }
    }
}

/// Returns FNV-1a of the joined texts, with mixed bits. A phone computes this for all its documents, so it must be cheap.
fn hash(seed: u32, texts: &[&str]) -> u32 {
    let bytes = texts.iter().flat_map(|text| text.bytes());
    let hash = bytes.fold(seed, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    let hash = (hash ^ (hash >> 16)).wrapping_mul(0x85eb_ca6b);
    hash ^ (hash >> 13)
}
