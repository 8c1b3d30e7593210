//! Which devices the `/sync` of a document is about, and which of them it lists.

use std::time::Duration;

use peat_mesh_runtime::{DeliveryState, DocId, DocumentDelivery, EndpointId, Node, NodeName};
use utoipa::IntoParams;

use crate::error::ApiError;
use crate::json;
use crate::request::number;

const PAGE_DEVICES_COUNT_DEFAULT: u64 = 100;
const PAGE_DEVICES_COUNT_MAX: u64 = 10_000;

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct DeliveryParams {
    /// Report only the leaf with this name. `wait_ms` then waits until that leaf has the document and its
    /// files. This parameter and the following ones require the permission `read=_fleet`.
    #[param(value_type = Option<String>)]
    pub(super) device: Option<NodeName>,
    /// List only the leaves in this state.
    #[param(value_type = Option<String>, pattern = "^(delivered|pending|unknown)$")]
    state: Option<DeliveryState>,
    /// Maximum number of listed leaves. The default is 100.
    #[param(value_type = Option<u64>, maximum = 10000)]
    limit: usize,
    /// The `next` value from the previous page.
    #[param(value_type = Option<String>)]
    after: Option<(NodeName, EndpointId)>,
}

fn parse_state(text: &str) -> Result<DeliveryState, ApiError> {
    let mut states = [DeliveryState::Delivered, DeliveryState::Pending, DeliveryState::Unknown].into_iter();
    let state = states.find(|state| state.as_str() == text);
    state.ok_or_else(|| {
        ApiError::Malformed(format!("state must be delivered, pending or unknown, not {text:?}"))
    })
}

fn parse_cursor(text: &str) -> Result<(NodeName, EndpointId), ApiError> {
    let cursor = text.rsplit_once('.').and_then(|(name, key)| NodeName::new(name).ok().zip(key.parse().ok()));
    cursor.ok_or_else(|| {
        ApiError::Malformed("after must be the value of `next` from the previous page".to_owned())
    })
}

impl DeliveryParams {
    /// Parses `device`, `state`, `limit` and `after`.
    pub(super) fn new(caller: &Node, values: [Option<String>; 4]) -> Result<Self, ApiError> {
        if values.iter().any(Option::is_some) {
            caller.check_fleet()?;
        }
        let [device, state, limit, after] = values;
        let device = device.as_deref().map(NodeName::new).transpose();
        let limit = limit.map(|text| number("limit", &text, 0, PAGE_DEVICES_COUNT_MAX)).transpose()?;
        Ok(Self {
            device: device.map_err(|error| ApiError::Malformed(format!("invalid device: {error}")))?,
            state: state.as_deref().map(parse_state).transpose()?,
            limit: limit.unwrap_or(PAGE_DEVICES_COUNT_DEFAULT) as usize,
            after: after.as_deref().map(parse_cursor).transpose()?,
        })
    }

    /// Returns `None` at a node that is no hub. Waits only for a named device.
    pub(super) async fn find(
        &self,
        caller: &Node,
        doc: &DocId,
        within: Duration,
    ) -> Result<Option<DocumentDelivery>, ApiError> {
        let collection = caller.collection::<serde_json::Value>(doc.collection())?;
        let found = match &self.device {
            Some(device) => collection.delivery_to(doc.key(), device, within).await?,
            None if caller.is_hub() => collection.delivery(doc.key()).await?,
            None => return Ok(None),
        };
        let found = found.ok_or_else(|| ApiError::NoDocument { doc: doc.clone() })?;
        match self.device.as_ref().filter(|_| found.devices.is_empty()) {
            Some(device) => Err(ApiError::NoDevice { name: device.to_string() }),
            None => Ok(Some(found)),
        }
    }

    pub(super) fn page(&self, caller: &Node, found: &DocumentDelivery) -> json::Delivery {
        let mut delivery = json::Delivery::from(found);
        if caller.check_fleet().is_ok() {
            let mut rest = found.devices.iter().filter(|device| {
                self.state.is_none_or(|state| state == device.state)
                    && self.after.as_ref().is_none_or(|(name, key)| (name, key) < (&device.name, &device.key))
            });
            let page = Vec::from_iter(rest.by_ref().take(self.limit));
            delivery.next = rest.next().and(page.last()).map(|last| format!("{}.{}", last.name, last.key));
            delivery.devices = Some(page.into_iter().map(Into::into).collect());
        }
        delivery
    }
}
