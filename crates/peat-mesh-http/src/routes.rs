//! The list of all routes. Each file has one group of them, and `live` what event streams have in common.

mod about;
mod allowed;
mod attachments;
mod backup;
mod blobs;
mod bulk;
mod collections;
mod compact;
mod conflicts;
mod delivery;
mod device;
mod documents;
mod edits;
mod enrollment;
mod erase;
mod events;
mod exchange;
mod fetches;
mod fleet;
mod formation;
mod former_keys;
mod groups;
mod history;
mod indexes;
mod live;
mod login;
mod lookup;
mod member_records;
mod members;
mod metrics;
mod moves;
mod nodes;
mod openapi;
mod qr;
mod queries;
mod retention;
mod rules;
mod schemas;
mod sign_on;
pub(crate) mod space;
mod status;
mod take;
mod timeline;
mod tokens;
mod uploads;
mod websocket;

use utoipa::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::console;
use crate::state::AppState;

/// Returns all routes. The annotation of a handler has its path and method, and describes it for the OpenAPI document.
pub(crate) fn all() -> OpenApiRouter<AppState> {
    OpenApiRouter::with_openapi(openapi::Api::openapi())
        .routes(routes!(status::health))
        .routes(routes!(status::ready))
        .routes(routes!(status::node))
        .routes(routes!(status::peers))
        .routes(routes!(status::peer, status::forget))
        .routes(routes!(status::topology))
        .routes(routes!(nodes::list))
        .routes(routes!(formation::signs))
        .routes(routes!(fleet::list))
        .routes(routes!(device::read))
        .routes(routes!(fleet::drop_ahead))
        .routes(routes!(timeline::list))
        .routes(routes!(status::network))
        .routes(routes!(about::log))
        .routes(routes!(about::settings))
        .routes(routes!(status::sync))
        .routes(routes!(documents::collections))
        .routes(routes!(collections::list))
        .routes(routes!(collections::read, collections::write, erase::collection))
        .routes(routes!(moves::document))
        .routes(routes!(erase::document))
        .routes(routes!(retention::list))
        .routes(routes!(retention::read, retention::write, retention::delete))
        .routes(routes!(collections::adopt))
        .routes(routes!(collections::applied))
        .routes(routes!(collections::sync))
        .routes(routes!(queries::list, documents::create, queries::delete))
        .routes(routes!(documents::read, documents::write, documents::patch, documents::delete))
        .routes(routes!(status::replicas))
        .routes(routes!(history::changes))
        .routes(routes!(conflicts::read, conflicts::resolve))
        .routes(routes!(conflicts::list))
        .routes(routes!(history::restore))
        .routes(routes!(queries::query))
        .routes(routes!(bulk::batch))
        .routes(routes!(edits::write))
        .routes(routes!(lookup::read))
        .routes(routes!(bulk::import))
        .routes(routes!(bulk::tables::preview))
        .routes(routes!(bulk::export::export))
        .routes(routes!(backup::save, backup::merge))
        .routes(routes!(space::read))
        .routes(routes!(compact::read, compact::start))
        .routes(routes!(take::read, take::write))
        .routes(routes!(indexes::list))
        .routes(routes!(indexes::read, indexes::write, indexes::delete))
        .routes(routes!(blobs::list, blobs::add))
        .routes(routes!(blobs::read, blobs::head, blobs::delete))
        .routes(routes!(blobs::status))
        .routes(routes!(uploads::options, uploads::create))
        .routes(routes!(uploads::read, uploads::head, uploads::append, uploads::delete, uploads::overridden))
        .routes(routes!(attachments::list))
        .routes(routes!(fetches::start, fetches::cancel))
        .routes(routes!(fetches::progress))
        .routes(routes!(events::events))
        .routes(routes!(websocket::rxdb::upgrade))
        .routes(routes!(websocket::upgrade))
        .routes(routes!(login::who, login::login, login::logout))
        .routes(routes!(login::extend))
        .routes(routes!(exchange::exchange))
        .routes(routes!(exchange::renew))
        .routes(routes!(sign_on::providers))
        .routes(routes!(sign_on::start))
        .routes(routes!(sign_on::finish))
        .routes(routes!(tokens::list, tokens::create))
        .routes(routes!(tokens::revoke))
        .routes(routes!(members::list, members::add))
        .routes(routes!(members::invite))
        .routes(routes!(members::revoke))
        .routes(routes!(members::repair))
        .routes(routes!(member_records::list, member_records::restore))
        .routes(routes!(member_records::notes))
        .routes(routes!(member_records::retirement))
        .routes(routes!(groups::list))
        .routes(routes!(groups::read, groups::write, groups::remove))
        .routes(routes!(groups::add))
        .routes(routes!(enrollment::create))
        .routes(routes!(enrollment::pending))
        .routes(routes!(enrollment::approve))
        .routes(routes!(former_keys::list))
        .routes(routes!(former_keys::adopt))
        .routes(routes!(former_keys::remove))
        .routes(routes!(rules::list))
        .routes(routes!(rules::test))
        .routes(routes!(allowed::read))
        .routes(routes!(qr::draw))
        .routes(routes!(rules::read, rules::write, rules::delete))
        .routes(routes!(schemas::list))
        .routes(routes!(schemas::read, schemas::write, schemas::delete))
        .routes(routes!(schemas::violations))
        .routes(routes!(schemas::fields))
        .routes(routes!(metrics::metrics))
        .routes(routes!(openapi::document))
        .routes(routes!(openapi::page))
        .routes(routes!(console::page))
        .routes(routes!(console::file))
        .routes(routes!(console::own_page))
        .routes(routes!(console::short_page))
}

/// Returns the routes for probes, which need neither the runtime of the node nor an issuer of tokens.
pub(crate) fn probes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(status::health)).routes(routes!(status::ready))
}
