//! The start of an event stream, and the text of its events.

use peat_mesh_core::id::check_collection;
use peat_mesh_runtime::{
    Changes, Cursor, DocumentChange, Filter, Live, LiveDocument, LiveEvent, LiveRequest, Node,
};
use serde::Deserialize;
use serde_json::{Map, Value};
use utoipa::{IntoParams, ToSchema};

use super::queries::{PAGE_DOCUMENTS_MAX, checked_prefix, filter_beside, with_prefix};
use crate::error::ApiError;
use crate::json;
use crate::request::{Params, number};

/// A position in the changes of a node, as clients send it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ClientPosition {
    /// Before the first change.
    Start,
    /// A sequence number of this node.
    Seq(u64),
    /// A position that also names the store and its life.
    Cursor(Cursor),
}

impl ClientPosition {
    pub(crate) fn parse(name: &str, text: &str) -> Result<Self, ApiError> {
        if text == "start" {
            return Ok(Self::Start);
        }
        if text.find('-').is_some_and(|at| at > 0) {
            let cursor = text.parse().map_err(|error| ApiError::Malformed(format!("{name} is {error}")))?;
            return Ok(Self::Cursor(cursor));
        }
        number(name, text, 0, u64::MAX).map(Self::Seq)
    }

    /// Returns where a live query continues. With `now()`, its filter selects other documents than at this position. So a client
    /// with a copy gets a position that no store knows, and with it `reset`. Others, such as `follow`, would repeat all documents.
    pub(crate) fn for_filter(self, text: Option<&str>, args: &Map<String, Value>, start: LiveStart) -> Self {
        let has_result = start.is_for_copy() && !matches!(self, Self::Start | Self::Seq(0));
        let is_outdated = has_result && text.is_some_and(|text| LiveRequest::filter_reads_time(text, args));
        if is_outdated { Self::Seq(u64::MAX) } else { self }
    }
}

/// All changes, or those of one collection: `?collection=&since=&include=`.
#[derive(Debug, Clone, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct ChangesQuery {
    /// Only changes of this collection.
    #[param(example = "airports")]
    collection: Option<String>,
    /// Include only ids that equal this prefix, or begin with it followed by a colon.
    prefix: Option<String>,
    /// Resume after this cursor or `seq`. Use `start` or `0` to start from the beginning. If you omit it, you
    /// receive only new changes.
    #[param(value_type = Option<String>)]
    pub(crate) since: Option<ClientPosition>,
    /// `document`, or `none` for changes without documents.
    #[param(rename = "include", value_type = Option<String>, pattern = "^(document|none)$")]
    pub(crate) has_documents: bool,
    /// Whether the client wants changes at all.
    #[param(ignore)]
    is_wanted: bool,
}

impl ChangesQuery {
    /// Reads the parameters of a WebSocket. With `changes=false`, it has only live queries.
    pub(crate) fn new(params: Params) -> Result<Self, ApiError> {
        let [collection, prefix, since, include, changes] =
            params.only(["collection", "prefix", "since", "include", "changes"])?;
        let is_wanted = truth("changes", changes.as_deref())?.unwrap_or(true);
        Ok(Self { is_wanted, ..Self::from(collection, prefix, since.as_deref(), include.as_deref())? })
    }

    fn from(
        collection: Option<String>,
        prefix: Option<String>,
        since: Option<&str>,
        include: Option<&str>,
    ) -> Result<Self, ApiError> {
        if let Some(collection) = &collection {
            check_collection(collection)?;
        }
        let has_documents = match include {
            None | Some("document") => true,
            Some("none") => false,
            Some(other) => {
                return Err(ApiError::Malformed(format!("include must be document or none, not {other:?}")));
            }
        };
        let since = since.map(|text| ClientPosition::parse("since", text)).transpose()?;
        Ok(Self { collection, prefix: checked_prefix(prefix)?, since, has_documents, is_wanted: true })
    }

    pub(crate) async fn open(self, node: &Node, has_positions: bool) -> Result<Option<Changes>, ApiError> {
        if !self.is_wanted {
            return Ok(None);
        }
        node.check_read(None)?;
        let request = match &self.collection {
            Some(name) => node.collection::<Value>(name)?.changes(),
            None => node.changes(),
        };
        let request = match self.since {
            None => request,
            Some(ClientPosition::Start) => request.since_seq(0),
            Some(ClientPosition::Seq(seq)) => request.since_seq(seq),
            Some(ClientPosition::Cursor(cursor)) => request.since(cursor),
        };
        Ok(Some(request.prefix(self.prefix).with_positions(has_positions).await?))
    }
}

fn truth(name: &str, text: Option<&str>) -> Result<Option<bool>, ApiError> {
    text.map(|text| crate::request::flag(name, Some(text.to_owned()))).transpose()
}

/// What `/events` sends: changes, or a live query with `filter`, `snapshot`, `order` or `limit`.
#[derive(Debug)]
pub(crate) enum EventsQuery {
    Changes(ChangesQuery),
    Live {
        collection: String,
        filter: Option<Filter>,
        start: LiveStart,
        window: Option<WantedWindow>,
        since: Option<ClientPosition>,
        conflicts: bool,
    },
}

impl EventsQuery {
    /// Reads the parameters. `last_event` is the position of a client that reconnects, which overrides `since`.
    pub(crate) fn new(mut params: Params, last_event: Option<ClientPosition>) -> Result<Self, ApiError> {
        let args = params.take_args();
        let [collection, prefix, since, text, snapshot, include, conflicts, order, limit] = params.only([
            "collection",
            "prefix",
            "since",
            "filter",
            "snapshot",
            "include",
            "conflicts",
            "order",
            "limit",
        ])?;
        let conflicts = crate::request::flag("conflicts", conflicts)?;
        let snapshot = snapshot.as_deref().map(LiveStart::parse).transpose()?;
        let mut changes = ChangesQuery::from(collection, prefix, since.as_deref(), include.as_deref())?;
        changes.since = last_event.or(changes.since);
        let window = WantedWindow::new(order, limit.as_deref(), snapshot)?;
        let snapshot = snapshot.or(window.as_ref().map(|_| LiveStart::Documents));
        let start = snapshot.unwrap_or(LiveStart::Nothing);
        let since = changes.since.map(|since| since.for_filter(text.as_deref(), &args, start));
        let order = window.as_ref().and_then(|window| window.order.as_deref());
        let filter = filter_beside(&[order], text, args)?;
        if filter.is_none() && snapshot.is_none() {
            let error = "conflicts is only for live queries; add a filter or snapshot";
            return if conflicts {
                Err(ApiError::Malformed(error.to_owned()))
            } else {
                Ok(Self::Changes(changes))
            };
        }
        if include.is_some() {
            let error = "include is only for streams without filter, snapshot, order and limit";
            return Err(ApiError::Malformed(error.to_owned()));
        }
        let missing = "a live query needs a collection, as in collection=airports";
        let collection = changes.collection.ok_or_else(|| ApiError::Malformed(missing.to_owned()))?;
        Ok(Self::Live {
            collection,
            filter: with_prefix(filter, changes.prefix)?,
            start,
            window,
            since,
            conflicts,
        })
    }
}

/// The parameters `order` and `limit` of a live query.
#[derive(Debug)]
pub(crate) struct WantedWindow {
    order: Option<String>,
    limit: Option<usize>,
}

impl WantedWindow {
    /// Returns `None` for a query over the whole result.
    pub(crate) fn new(
        order: Option<String>,
        limit: Option<&str>,
        start: Option<LiveStart>,
    ) -> Result<Option<Self>, ApiError> {
        if order.is_none() && limit.is_none() {
            return Ok(None);
        }
        if start.is_some_and(|start| start != LiveStart::Documents) {
            let error =
                "a live query with order or limit always begins with its documents; leave out snapshot";
            return Err(ApiError::Malformed(error.to_owned()));
        }
        let limit = limit.map(|text| number("limit", text, 1, PAGE_DOCUMENTS_MAX)).transpose()?;
        Ok(Some(Self { order, limit: limit.map(|limit| limit as usize) }))
    }
}

/// What a live query sends before its changes: the parameter `snapshot`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LiveStart {
    Nothing,
    Documents,
    /// Events have no documents until the client is up to date, also after `since` and `reset`.
    Versions,
    /// Like `Versions`, but without any snapshot: `live` follows `reset` at once. The client compares its copy instead.
    Never,
}

impl LiveStart {
    /// Returns whether the client has a copy, and looks up the documents in which that differs.
    pub(crate) fn is_for_copy(self) -> bool {
        matches!(self, Self::Versions | Self::Never)
    }

    pub(crate) fn parse(text: &str) -> Result<Self, ApiError> {
        match text.to_ascii_lowercase().as_str() {
            "false" => Ok(Self::Nothing),
            "true" => Ok(Self::Documents),
            "versions" => Ok(Self::Versions),
            "never" => Ok(Self::Never),
            other => Err(ApiError::Malformed(format!(
                "snapshot must be true, false, versions or never, not {other:?}"
            ))),
        }
    }
}

/// Whether to send a snapshot: `true`, `false`, `versions` for a snapshot without the documents' content, or
/// `never` for no snapshot even after `reset`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(untagged, expecting = "snapshot must be true, false, \"versions\" or \"never\"")]
pub(crate) enum SnapshotChoice {
    Wanted(bool),
    Named(String),
}

/// The live query of a client.
#[derive(Debug)]
pub(crate) struct LiveFeed {
    live: Live,
    source: LiveSource,
    is_ready: bool,
    /// Whether `live` would go on with a snapshot that the client does not want.
    must_reopen: bool,
    /// That of the last event.
    flag: json::ConflictFlag,
    /// Those of the document in the last event.
    markers: Vec<String>,
    /// The event that waits for its flag.
    held: Option<LiveEvent>,
}

#[derive(Debug)]
struct LiveSource {
    node: Node,
    collection: String,
    filter: Option<Filter>,
    start: LiveStart,
    window: Option<WantedWindow>,
    wants_conflicts: bool,
}

impl LiveSource {
    async fn open(&self, since: Option<ClientPosition>) -> Result<Live, ApiError> {
        let mut request =
            self.node.collection::<Value>(&self.collection)?.watch().with_late_work(self.wants_conflicts);
        if let Some(filter) = &self.filter {
            request = request.filter(filter.clone());
        }
        if let Some(WantedWindow { order, limit }) = &self.window {
            if let Some(order) = order {
                request = request.order(order);
            }
            if let Some(limit) = limit {
                request = request.limit(*limit);
            }
        }
        if matches!(self.start, LiveStart::Nothing | LiveStart::Never) {
            request = request.without_snapshot();
        }
        request = match since {
            None => request,
            Some(ClientPosition::Start) => request.since_seq(0),
            Some(ClientPosition::Seq(seq)) => request.since_seq(seq),
            Some(ClientPosition::Cursor(cursor)) => request.since(cursor),
        };
        Ok(request.await?)
    }
}

impl LiveFeed {
    /// Waits for the next event. Returns `None` when the node stops. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<LiveEvent>, ApiError> {
        if self.must_reopen {
            self.live = self.source.open(None).await?;
            self.must_reopen = false;
        }
        if self.held.is_none() {
            self.held = self.live.next().await?;
        }
        self.flag = match &self.held {
            Some(LiveEvent::Enter(document, _) | LiveEvent::Update(document, _))
                if self.source.wants_conflicts =>
            {
                let collection = self.source.node.collection::<Value>(&self.source.collection)?;
                super::conflicts::conflict_flag(true, &collection, document.doc.key()).await?
            }
            _ => None,
        };
        // A client with a copy looks up what comes without content, and knows the hard markers of `previous`.
        self.markers = match &self.held {
            Some(
                LiveEvent::Enter(LiveDocument { doc, .. }, _)
                | LiveEvent::Update(LiveDocument { doc, previous: None, .. }, _),
            ) if self.is_ready && self.source.start.is_for_copy() => {
                self.source.node.collection::<Value>(doc.collection())?.trace(doc.key()).await?.markers
            }
            _ => Vec::new(),
        };
        // These reads can have waited beyond the end of the client's access.
        if let Some(event) = &self.held
            && (self.source.wants_conflicts || self.source.start.is_for_copy())
            && !self.live.confirm(event).await?
        {
            (self.held, self.flag, self.markers) = Default::default();
            self.held = self.live.next().await?;
        }
        let event = self.held.take();
        match event {
            Some(LiveEvent::Ready(_)) => self.is_ready = true,
            Some(LiveEvent::Reset) => {
                self.is_ready = false;
                self.must_reopen = self.source.start == LiveStart::Never;
            }
            _ => {}
        }
        Ok(event)
    }

    /// Returns the text of the last event. `query` has its name and the number of the change, on a WebSocket.
    pub(crate) fn text(&self, event: &LiveEvent, query: Option<(&str, u64)>) -> String {
        live_text(event, self, query, self.is_ready || !self.source.start.is_for_copy())
    }
}

/// Opens a live query.
pub(crate) async fn open(
    node: &Node,
    collection: &str,
    filter: Option<Filter>,
    start: LiveStart,
    window: Option<WantedWindow>,
    since: Option<ClientPosition>,
    wants_conflicts: bool,
) -> Result<LiveFeed, ApiError> {
    let source = LiveSource {
        node: node.clone(),
        collection: collection.to_owned(),
        filter,
        start,
        window,
        wants_conflicts,
    };
    Ok(LiveFeed {
        live: source.open(since).await?,
        source,
        is_ready: false,
        must_reopen: false,
        flag: None,
        markers: Vec::new(),
        held: None,
    })
}

/// Returns the text of the last change of a stream, with the document if it still exists.
pub(crate) async fn change_text(
    changes: &Changes,
    change: &DocumentChange,
    is_typed: bool,
    has_document: bool,
) -> Result<String, ApiError> {
    let cursor = changes.cursor();
    let mut event =
        if is_typed { json::Change::typed(change, cursor) } else { json::Change::new(change, cursor) };
    event.by = changes.by();
    event.erased = changes.is_erased();
    let event = event.after(changes.previous());
    let document = match has_document && change.action == peat_mesh_runtime::Action::Put {
        true => changes.document().await?,
        false => None,
    };
    Ok(match document {
        Some(document) => event.with_document(&document),
        None => event.text(),
    })
}

/// Returns the cursor after an event of a live query, if the client can continue there.
pub(crate) fn cursor(event: &LiveEvent) -> Option<Cursor> {
    match event {
        LiveEvent::Enter(_, cursor) => *cursor,
        LiveEvent::Update(_, cursor)
        | LiveEvent::Leave(_, cursor)
        | LiveEvent::Ready(cursor)
        | LiveEvent::Position(cursor) => Some(*cursor),
        _ => None,
    }
}

/// Returns whether an event is a change of a document. On a WebSocket, these events are numbered, and clients acknowledge them.
pub(crate) fn is_change(event: &LiveEvent) -> bool {
    matches!(event, LiveEvent::Enter(..) | LiveEvent::Update(..) | LiveEvent::Leave(..))
}

fn live_text(
    event: &LiveEvent,
    LiveFeed { live, flag, markers, .. }: &LiveFeed,
    query: Option<(&str, u64)>,
    has_document: bool,
) -> String {
    let (action, document) = match event {
        LiveEvent::Enter(document, _) => ("enter", Some(document)),
        LiveEvent::Update(document, _) => ("update", Some(document)),
        LiveEvent::Leave(..) => ("leave", None),
        LiveEvent::Ready(_) => ("live", None),
        LiveEvent::Position(_) => ("position", None),
        _ => ("reset", None),
    };
    let doc = match event {
        LiveEvent::Leave(doc, _) => Some(doc),
        _ => document.map(|document| &document.doc),
    };
    let mut head = json::LiveChange::new(action, doc).with_expiry(live.has_expired(event));
    head.by = live.by();
    head.has_conflicts = *flag;
    head.erased = live.is_erased(event);
    head.markers.clone_from(markers);
    if let Some(document) = document {
        head = head.with_version(document);
    }
    if let Some((name, number)) = query {
        let number = is_change(event).then_some(number);
        head = head.with_query(name, number, cursor(event));
    }
    head.text(document.filter(|_| has_document).map(|document| document.json.as_str()))
}
