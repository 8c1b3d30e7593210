//! Tests of the routes, one module for each file of routes, and of the server over real sockets.

mod authors;
mod backup;
mod blobs;
mod browsers;
mod console;
mod copies;
mod documents;
mod edits;
mod error;
mod events;
mod fetches;
mod guard;
mod http2;
mod https;
mod metrics;
mod openapi;
mod people;
mod queries;
pub(crate) mod rig;
mod secrecy;
mod server;
mod shares;
mod spellings;
mod status;
mod tables;
mod tokens;
mod websocket;
