//! Queries: lists of documents, and what they add up to.

use std::future::IntoFuture;

use futures_util::future::BoxFuture;
use peat_mesh_core::document::normalize;
use peat_mesh_core::query::{
    self, Aggregates, Aggregation, Explanation, ExpressionError, MayContinue, Order, Projection, Query,
    Selection, Variables,
};
use peat_mesh_core::store::StoredDocument;
use serde_json::{Map, Value};

use super::{Document, in_time};
use crate::access::Readable;
use crate::error::ReadError;
use crate::node::Node;

/// Documents of a page if the caller sets no limit.
pub(crate) const PAGE_DOCUMENTS_DEFAULT: usize = 100;

/// A condition on documents, written in [CEL](https://cel.dev), such as
/// `doc.country == 'DE' && doc.elevation_ft > 1000`.
#[derive(Debug, Clone)]
pub struct Filter {
    text: String,
    args: Map<String, Value>,
    prefix: Option<String>,
}

impl Filter {
    /// Creates a filter from an expression. Mistakes in the expression are reported when you use the filter.
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), args: Map::new(), prefix: None }
    }

    /// Creates a filter that matches the ids with this prefix. An id's prefix is the part before its first
    /// colon. The node reads only the matching documents.
    pub fn prefix(prefix: impl Into<String>) -> Self {
        Self::new("true").with_prefix(prefix)
    }

    /// Limits this filter to the ids with a [prefix](Filter::prefix).
    #[must_use]
    pub fn with_prefix(self, prefix: impl Into<String>) -> Self {
        Self { prefix: Some(prefix.into()), ..self }
    }

    /// Binds a value that the expression can refer to as `args.name`. The order, groups and functions of the
    /// same query can use it too.
    #[must_use]
    pub fn arg(mut self, name: impl Into<String>, value: impl Into<Value>) -> Self {
        self.args.insert(name.into(), value.into());
        self
    }

    pub(crate) fn parse(self, node: &Node) -> Result<query::Filter, ReadError> {
        let names = names_of(self.args)?;
        let scope = Variables { names: &names, now_ms: node.now_ms() };
        let filter = query::Filter::parse(&self.text, scope)?;
        Ok(match self.prefix {
            Some(prefix) => query::Filter::prefixes(&[&prefix]).and(filter),
            None => filter,
        })
    }
}

impl<T: Into<String>> From<T> for Filter {
    fn from(text: T) -> Self {
        Self::new(text)
    }
}

/// Returns what an expression can refer to.
fn names_of(args: Map<String, Value>) -> Result<Map<String, Value>, ExpressionError> {
    let mut args = args.into();
    normalize(&mut args)
        .map_err(|error| ExpressionError::Invalid { position: 1, reason: format!("{error} in args") })?;
    Ok(Map::from_iter([("args".to_owned(), args)]))
}

/// Returns the values that the other parts of a query get from its filter.
fn passed_names(filter: Option<&Filter>) -> Result<Map<String, Value>, ExpressionError> {
    names_of(filter.map(|filter| filter.args.clone()).unwrap_or_default())
}

/// Parses the order of a query, which can use the values of its filter.
pub(crate) fn parse_order(text: Option<&str>, filter: Option<&Filter>) -> Result<Order, ReadError> {
    Ok(text.map(|text| Order::parse_with(text, &passed_names(filter)?)).transpose()?.unwrap_or_default())
}

/// Returns the filter for documents that a caller can read and has asked for.
pub(crate) fn both(readable: Readable, wanted: Option<query::Filter>) -> Option<query::Filter> {
    match (readable, wanted) {
        (Some(readable), Some(wanted)) => Some(readable.and(wanted)),
        (readable, wanted) => readable.or(wanted),
    }
}

/// Returns the documents of a query, with a filter that collects notes.
fn observed_selection(
    node: &Node,
    collection: &str,
    readable: Readable,
    wanted: Option<Filter>,
) -> Result<Selection, ReadError> {
    let visible = node.within_part(collection, readable);
    let filter = match wanted {
        Some(wanted) => Some(wanted.parse(node)?.observed_within(visible)),
        None => visible,
    };
    Ok(Selection { collection: collection.to_owned(), filter })
}

/// Removes from an error what depends on documents that the caller cannot read.
pub(crate) fn hide(is_restricted: bool, error: ReadError) -> ReadError {
    match error {
        ReadError::Query(query::QueryError::Stopped { .. }) if is_restricted => {
            ReadError::Query(query::QueryError::Stopped { documents_read: None, index: None })
        }
        error => error,
    }
}

/// A query for a page of documents. Await it to run it.
///
/// # Examples
/// A query with a filter and an order, read in pages:
///
/// ```
/// # use peat_mesh_runtime as peat_mesh;
/// use peat_mesh::Filter;
/// use serde_json::json;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let folder = tempfile::tempdir()?;
/// # let node = peat_mesh::Node::builder("depot", peat_mesh::FormationSecret::generate())
/// #     .data_dir(folder.path()).bind([127, 0, 0, 1].into()).discovery([]).start().await?;
/// let trucks = node.collection("trucks")?;
/// for (id, fuel) in [("a", 25), ("b", 80), ("c", 5), ("d", 10)] {
///     trucks.put(id, &json!({ "fuel": fuel })).await?;
/// }
/// let low = Filter::new("doc.fuel < args.reserve").arg("reserve", 30);
/// let query = || trucks.list().filter(low.clone()).order("doc.fuel").limit(2);
///
/// let first = query().await?;
/// let ids: Vec<&str> = first.documents.iter().map(|truck| truck.id()).collect();
/// assert_eq!(ids, ["c", "d"]);
///
/// let second = query().after(first.next).await?;
/// assert_eq!(second.documents[0].id(), "a");
/// assert_eq!(second.next, None);
/// # node.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[doc(alias = "query")]
#[derive(Debug)]
#[must_use = "nothing is read until this is awaited"]
pub struct List<T> {
    node: Node,
    collection: String,
    filter: Option<Filter>,
    order: Option<String>,
    after: Option<String>,
    limit: usize,
    has_total: bool,
    noted_fields: Option<Projection>,
    convert: fn(StoredDocument) -> Result<Document<T>, ReadError>,
}

impl<T> List<T> {
    pub(super) fn new(
        node: Node,
        collection: &str,
        convert: fn(StoredDocument) -> Result<Document<T>, ReadError>,
    ) -> Self {
        let collection = collection.to_owned();
        Self {
            node,
            collection,
            filter: None,
            order: None,
            after: None,
            limit: PAGE_DOCUMENTS_DEFAULT,
            has_total: false,
            noted_fields: None,
            convert,
        }
    }

    /// Returns only documents that match a condition.
    pub fn filter(mut self, filter: impl Into<Filter>) -> Self {
        self.filter = Some(filter.into());
        self
    }

    /// Sorts by fields or expressions, such as `-doc.position.h,id`, `fold(doc.name)` or `distance(doc.position, 50, 8)`.
    /// A minus sign reverses the order. The default is by id.
    pub fn order(mut self, fields: impl Into<String>) -> Self {
        self.order = Some(fields.into());
        self
    }

    /// Starts after this position, which is [`Page::next`] of the previous page. If the list is sorted by id,
    /// you can pass any id, even one that does not exist.
    pub fn after(mut self, position: impl Into<Option<String>>) -> Self {
        self.after = position.into();
        self
    }

    /// Sets the maximum number of documents. The default is 100.
    pub fn limit(mut self, documents: usize) -> Self {
        self.limit = documents;
        self
    }

    /// Also counts the matches on all pages, and returns the count in [`Page::total`]. The node has to read
    /// every match, unless the ids or an index are enough to decide.
    pub fn total(mut self) -> Self {
        self.has_total = true;
        self
    }

    /// Adds notes about the fields that the caller will take from the documents.
    #[doc(hidden)]
    pub fn noting(mut self, fields: Option<Projection>) -> Self {
        self.noted_fields = fields;
        self
    }

    async fn run(self) -> Result<Page<T>, ReadError> {
        let Self { node, collection, filter, order, after, limit, has_total, noted_fields, convert } = self;
        let settings = node.shared().changes.current_settings();
        let readable = node.readable(&collection)?;
        let is_restricted = readable.is_some();
        let order = parse_order(order.as_deref(), filter.as_ref())?.observed();
        let selection = observed_selection(&node, &collection, readable, filter)?;
        let part = Selection { collection: collection.clone(), filter: node.within_part(&collection, None) };
        let query = Query { selection, order, after, limit };
        let read = move |store: &dyn peat_mesh_core::store::Store, may_continue: MayContinue<'_>| {
            // A caller whom a rule restricts does not get this number.
            let count = if is_restricted { None } else { Some(part.count(store, may_continue)?.0) };
            let found = query.run(store, may_continue)?;
            let total = match has_total {
                false => None,
                true if query.after.is_none() && found.next.is_none() && limit > 0 => {
                    Some(found.documents.len() as u64)
                }
                true if query.selection.filter.is_none() => count,
                true => Some(query.selection.count(store, may_continue)?.0),
            };
            let mut notes = query.notes(store, &found, is_restricted, may_continue);
            if let Some(fields) = noted_fields.as_ref().filter(|_| query.after.is_none()) {
                let texts = found.documents.iter().map(|stored| stored.json.as_str());
                notes.extend(fields.notes(store, &query.selection.collection, texts));
            }
            Ok((found, count, total, notes))
        };
        let (found, count, total, notes) =
            in_time(&node, read).await.map_err(|error| hide(is_restricted, error))?;
        node.check_rule_since(&settings, &collection)?;
        let documents = found.documents.into_iter().map(convert).collect::<Result<_, _>>()?;
        let explanation = (!is_restricted).then_some(found.explanation);
        Ok(Page { documents, next: found.next, total, notes, count, explanation })
    }
}

impl<T: Send + 'static> IntoFuture for List<T> {
    type Output = Result<Page<T>, ReadError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

/// One page of a query's result.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page<T = Value> {
    /// The documents, in the requested order.
    pub documents: Vec<Document<T>>,
    /// The position to pass to [`List::after`] for the next page, or `None` if this is the last page.
    pub next: Option<String>,
    /// Number of documents in the whole collection, including those that do not match the filter. It is
    /// `None` if a rule can hide some of them from the caller.
    pub count: Option<u64>,
    /// Number of matching documents that the caller can read, on all pages. It is `None` unless you called
    /// [`List::total`].
    pub total: Option<u64>,
    /// Which index was used, and how many documents were read. It is `None` if a rule can hide documents from
    /// the caller.
    pub explanation: Option<Explanation>,
    /// Hints about likely mistakes in the filter and the order, such as comparing a string with a time. They
    /// are meant for people, and their wording can change.
    pub notes: Vec<String>,
}

/// A query for counts, sums and other aggregates of documents. Await it to run it.
#[derive(Debug)]
#[must_use = "nothing is read until this is awaited"]
pub struct Aggregate {
    node: Node,
    collection: String,
    functions: String,
    groups: Option<String>,
    order: Option<String>,
    limit: usize,
    filter: Option<Filter>,
}

impl Aggregate {
    pub(super) fn new(node: Node, collection: &str, functions: String) -> Self {
        Self {
            node,
            collection: collection.to_owned(),
            functions,
            groups: None,
            order: None,
            limit: usize::MAX,
            filter: None,
        }
    }

    /// Includes only documents that match a condition.
    pub fn filter(mut self, filter: impl Into<Filter>) -> Self {
        self.filter = Some(filter.into());
        self
    }

    /// Groups the result by these fields, such as `doc.country,doc.type`, and returns one object for each
    /// combination of values.
    ///
    /// You can also group by any expression, such as `prefix` or `day(doc.at, 'Europe/Berlin')`.
    pub fn group(mut self, fields: impl Into<String>) -> Self {
        self.groups = Some(fields.into());
        self
    }

    /// Sorts the groups by their functions or fields, such as `-count,doc.country`. A minus sign reverses the
    /// order. By default, groups are sorted by their fields.
    pub fn order(mut self, parts: impl Into<String>) -> Self {
        self.order = Some(parts.into());
        self
    }

    /// Sets the maximum number of groups. By default, all groups are returned.
    pub fn limit(mut self, groups: usize) -> Self {
        self.limit = groups;
        self
    }

    async fn run(self) -> Result<Aggregated, ReadError> {
        let scope = Variables { names: &passed_names(self.filter.as_ref())?, now_ms: self.node.now_ms() };
        let aggregation =
            Aggregation::parse(&self.functions, self.groups.as_deref(), self.order.as_deref(), scope)?;
        let settings = self.node.shared().changes.current_settings();
        let readable = self.node.readable(&self.collection)?;
        let is_restricted = readable.is_some();
        let selection = observed_selection(&self.node, &self.collection, readable, self.filter)?;
        let read = move |store: &dyn peat_mesh_core::store::Store, may_continue: MayContinue<'_>| {
            aggregation.run(store, &selection, may_continue)
        };
        let read = in_time(&self.node, read).await;
        let Aggregates { mut groups, explanation, notes } =
            read.map_err(|error| hide(is_restricted, error))?;
        self.node.check_rule_since(&settings, &self.collection)?;
        groups.truncate(self.limit);
        Ok(Aggregated { groups, explanation: (!is_restricted).then_some(explanation), notes })
    }
}

impl IntoFuture for Aggregate {
    type Output = Result<Aggregated, ReadError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

/// The result of an [`Aggregate`].
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Aggregated {
    /// One object for each group, containing the group's fields and the computed values. An ungrouped query
    /// returns a single object.
    pub groups: Vec<Value>,
    /// Which index was used, and how many documents were read. `None` if a rule can hide some of them from the caller.
    pub explanation: Option<Explanation>,
    /// Values that were left out, and other likely mistakes, as in [`Page::notes`].
    pub notes: Vec<String>,
}
