//! Responses that the OpenAPI annotations of many handlers share.

use std::collections::BTreeMap;

use utoipa::IntoResponses;
use utoipa::openapi::{Content, Header, Object, Ref, RefOr, Response, ResponseBuilder};

/// Error statuses in the annotation of a handler. 0 stands for none. The OpenAPI document adds those that all routes have.
pub(crate) struct Fails<
    const A: u16,
    const B: u16 = 0,
    const C: u16 = 0,
    const D: u16 = 0,
    const E: u16 = 0,
    const F: u16 = 0,
    const G: u16 = 0,
    const H: u16 = 0,
    const I: u16 = 0,
>;

impl<
    const A: u16,
    const B: u16,
    const C: u16,
    const D: u16,
    const E: u16,
    const F: u16,
    const G: u16,
    const H: u16,
    const I: u16,
> IntoResponses for Fails<A, B, C, D, E, F, G, H, I>
{
    fn responses() -> BTreeMap<String, RefOr<Response>> {
        error_responses(&[A, B, C, D, E, F, G, H, I])
    }
}

fn error_responses(statuses: &[u16]) -> BTreeMap<String, RefOr<Response>> {
    let response = |status| RefOr::Ref(Ref::from_response_name(format!("{status}")));
    statuses
        .iter()
        .filter(|status| **status != 0)
        .map(|status| (status.to_string(), response(status)))
        .collect()
}

/// The responses after a document was written, in the annotation of a handler.
pub(crate) struct Saved;

impl IntoResponses for Saved {
    fn responses() -> BTreeMap<String, RefOr<Response>> {
        let response = |(status, description): (u16, &str)| {
            let mut etag = Header::new(Object::with_type(utoipa::openapi::Type::String));
            etag.description = Some("The new version in quotes".to_owned());
            let body = Content::new(Some(Ref::from_schema_name("Written")));
            let response = ResponseBuilder::new().description(description).content("application/json", body);
            (status.to_string(), response.header("ETag", etag).build().into())
        };
        let responses = [
            (
                200,
                "The document already existed, and now has this version. If the write had no effect, the header `Peat-Changed` is `false`",
            ),
            (201, "The document is new"),
            (
                504,
                "Too few nodes confirmed the write in time. The write is kept, and reaches the others later.",
            ),
        ];
        responses.map(response).into()
    }
}
