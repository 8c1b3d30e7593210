//! Moves a document to another id. The core decides, and finds the work that arrives for the old id.

use std::future::IntoFuture;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use peat_mesh_core::document::IdempotencyKey;
use peat_mesh_core::moves::{MOVED_TO, MoveDecision, MovePlan};
use peat_mesh_core::{DocId, Version, read};

use super::prepared::PreparedRules;
use super::write::{REPLICAS_MS_DEFAULT, joined, key_of, unchanged};
use super::{Collection, Patch, Receipt, in_time};
use crate::error::{MoveError, ReadError, WriteError};

/// Attempts of a move while others change one of its documents.
const ATTEMPTS_COUNT_MAX: usize = 20;

/// A prepared move. Await it to run it. See [`Collection::move_to`].
#[derive(Debug)]
#[must_use = "nothing is moved until this is awaited"]
pub struct Move {
    collection: Collection,
    id: String,
    to: String,
    versions: Vec<Version>,
    key: Option<IdempotencyKey>,
    replicas: usize,
    timeout: Duration,
}

impl<T> Collection<T> {
    /// Moves a document to the id `to`. In one commit, the node copies the document and sets `moved_to` in
    /// the old one.
    ///
    /// The receipt describes the new document. Edits that arrive for the old id afterwards become
    /// [conflicts](Collection::conflicts) of the new document. The id `to` must not exist, unless the
    /// document was moved from there.
    ///
    /// # Examples
    /// ```
    /// # use peat_mesh_runtime as peat_mesh;
    /// use peat_mesh::{ConflictKind, Patch};
    /// use serde_json::json;
    ///
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let folder = tempfile::tempdir()?;
    /// # let node = peat_mesh::Node::builder("depot", peat_mesh::FormationSecret::generate())
    /// #     .data_dir(folder.path()).bind([127, 0, 0, 1].into()).discovery([]).start().await?;
    /// let orders = node.collection("orders")?;
    /// orders.put("van-1:7", &json!({ "customer": "Dairy" })).await?;
    /// orders.move_to("van-1:7", "van-2:7").await?;
    /// orders.patch("van-1:7", Patch::merge(br#"{"note": "gas leak"}"#)?).await?;
    ///
    /// let late = orders.conflicts("van-2:7").await?.unwrap_or_default().remove(0);
    /// assert_eq!((late.kind, late.field.as_str()), (ConflictKind::Late, "doc.note"));
    /// orders.resolve("van-2:7", &[late.id], &[]).await?.await?;
    /// # node.shutdown().await;
    /// # Ok(())
    /// # }
    /// ```
    pub fn move_to(&self, id: &str, to: &str) -> Move {
        Move {
            collection: self.untyped(),
            id: id.to_owned(),
            to: to.to_owned(),
            versions: Vec::new(),
            key: None,
            replicas: 1,
            timeout: Duration::from_millis(REPLICAS_MS_DEFAULT),
        }
    }

    /// Returns the earlier and later ids of a [moved](Collection::move_to) document.
    ///
    /// Each of them holds a copy of the content, so an [erasure](Collection::erase) has to cover them too.
    /// Call this before you erase anything, because an erasure removes the links between the ids.
    ///
    /// # Errors
    /// Fails if one of the documents cannot be read.
    pub async fn other_ids(&self, id: &str) -> Result<Vec<String>, ReadError> {
        if !self.may_have_moves(id).await? {
            return Ok(Vec::new());
        }
        let found = self.past(id, |document, reader| reader.linked(document, |all| all.other_ids()), |_| 0);
        Ok(found.await?.unwrap_or_default())
    }

    /// Returns the field `moved_to` of a document, if a move has written it and the caller may read the document.
    pub(super) async fn moved_to(&self, id: &str) -> Result<Option<String>, ReadError> {
        if !self.may_have_moves(id).await? {
            return Ok(None);
        }
        let found =
            self.past(id, |document, reader| reader.linked(document, |all| Ok(all.moved_to())), |_| 0);
        Ok(found.await?.flatten())
    }

    /// Returns `false` if a document has never moved. That holds for most, and takes far less time and memory than loading the history.
    async fn may_have_moves(&self, id: &str) -> Result<bool, ReadError> {
        let doc = DocId::new(&self.name, id)?;
        self.node.readable(&self.name)?;
        let found = in_time(&self.node, move |store, _| Ok(read::conflicts(store, &doc, 0))).await?;
        Ok(!self.has_rows() && !found.is_ok_and(|found| found.is_none_or(|found| !found.has_moves)))
    }

    /// Returns the ids that have the content of a moved document now. The caller may be unable to read them.
    pub(crate) async fn present_ids(&self, id: &str) -> Result<Vec<String>, ReadError> {
        let found = self.past(id, |document, reader| reader.linked(document, |all| all.present_ids()), |_| 0);
        Ok(found.await?.unwrap_or_default())
    }
}

impl Move {
    /// Moves only if this node has this version of the old document, as [`Write::if_version`](crate::Write::if_version) does.
    pub fn if_version(mut self, version: Version) -> Self {
        self.versions.push(version);
        self
    }

    /// Sets a key that makes it safe to retry the move on any node. See
    /// [`Write::idempotency_key`](crate::Write::idempotency_key).
    pub fn idempotency_key(self, key: impl AsRef<[u8]>) -> Self {
        Self { key: Some(key_of(&self.collection.node, key.as_ref())), ..self }
    }

    /// Waits until this many nodes, including this one, have each of the two documents on disk. The default
    /// is 1.
    pub fn replicas(self, nodes: usize) -> Self {
        Self { replicas: nodes, ..self }
    }

    /// Sets how long to wait for other nodes. The default is 2 seconds.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    async fn run(self) -> Result<Receipt, MoveError> {
        let Collection { node, name, .. } = &self.collection;
        let [doc, to] = [&self.id, &self.to].map(|id| DocId::new(name, id).map_err(WriteError::from));
        let (doc, to) = (doc?, to?);
        // First, so that a caller without the rights learns nothing about the ids.
        let mut rules = PreparedRules::default();
        rules.check_write(node, &doc)?;
        rules.check_write(node, &to)?.read.map_err(WriteError::from)?;
        if self.collection.has_rows() {
            return Err(MoveError::NoHistory(name.clone()));
        }
        for _ in 0..ATTEMPTS_COUNT_MAX {
            let plan = match self.decide().await? {
                Some(MoveDecision::Write(plan)) => plan,
                Some(MoveDecision::Repeated(version)) => return self.repeated(&doc, &to, version).await,
                Some(MoveDecision::KeyReused) => return Err(WriteError::KeyReused(doc).into()),
                Some(MoveDecision::Moved) => return Err(MoveError::Moved(doc)),
                Some(MoveDecision::Taken) => return Err(MoveError::Exists(to)),
                Some(MoveDecision::Missing) | None => return Err(WriteError::NotFound(doc).into()),
            };
            if !self.versions.is_empty() && !self.versions.contains(&plan.version) {
                return Err(WriteError::Unexpected { doc, current: Some(plan.version) }.into());
            }
            match self.write(*plan).await {
                Err(WriteError::Unexpected { .. } | WriteError::Taken(_)) => {}
                written => return Ok(written?),
            }
        }
        Err(MoveError::Busy(doc))
    }

    async fn decide(&self) -> Result<Option<MoveDecision>, ReadError> {
        let (to, key) = (self.to.clone(), self.key);
        let bytes = |decision: &MoveDecision| {
            if let MoveDecision::Write(plan) = decision { plan.json.len() } else { 0 }
        };
        let decided = self.collection.past(
            &self.id,
            move |document, reader| reader.linked(document, |all| all.plan(&to, key)),
            bytes,
        );
        let decided = decided.await;
        // The write needs memory of its own.
        self.collection.node.drop_answer();
        decided
    }

    async fn write(&self, plan: MovePlan) -> Result<Receipt, WriteError> {
        let MovePlan { version, json, departure, replaced, arrival, arrival_key } = plan;
        let mark = Patch::merge(serde_json::json!({ MOVED_TO: self.to }).to_string().as_bytes())?;
        let old = self.collection.patch(&self.id, mark).if_version(version).moving(departure).keyed(self.key);
        let new =
            self.collection.put_copy(&self.to, json.as_bytes()).moving(arrival).keyed(Some(arrival_key));
        let new = match replaced {
            Some(version) => new.if_version(version),
            None => new.if_absent(),
        };
        new.after(vec![old]).replicas(self.replicas).timeout(self.timeout).await
    }

    /// Returns the receipt for a move that was made before, when enough nodes have both documents.
    async fn repeated(&self, doc: &DocId, to: &DocId, version: Version) -> Result<Receipt, MoveError> {
        let (node, until) = (&self.collection.node, Instant::now() + self.timeout);
        let mut results = Vec::new();
        for doc in [doc, to] {
            results.push(unchanged(node, doc, version.clone(), self.replicas, until).await);
        }
        Ok(joined(results)?)
    }
}

impl IntoFuture for Move {
    type Output = Result<Receipt, MoveError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}
