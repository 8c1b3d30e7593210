//! A web service with a node inside: a shared shopping list that works without a connection to the others.
//!
//!     export PEAT_FORMATION_SECRET=$(openssl rand -base64 32)     # the same on every machine
//!     cargo run --example web_service -- kitchen
//!     curl -X PUT localhost:3000/items/milk -H 'content-type: application/json' -d '{"amount": 2}'
//!     curl localhost:3000/items

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, put};
use axum::{Json, Router};
use peat_mesh::{Collection, Node, WriteError};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Serialize, Deserialize)]
struct Item {
    amount: u32,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let name = std::env::args().nth(1).unwrap_or_else(|| "kitchen".to_owned());
    let secret = std::env::var("PEAT_FORMATION_SECRET")?.parse()?;
    let node = Node::builder(&name, secret).data_dir(format!("{name}-data")).start().await?;
    let items = node.collection::<Item>("shopping")?;
    let app = Router::new()
        .route("/items", get(list))
        .route("/items/{id}", put(write).delete(remove))
        .with_state(items);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
    tokio::select! {
        served = async { axum::serve(listener, app).await } => served?,
        _ = tokio::signal::ctrl_c() => {}
    }
    node.shutdown().await;
    Ok(())
}

async fn list(State(items): State<Collection<Item>>) -> Result<Json<Value>, StatusCode> {
    let page = items.list().limit(1000).await.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(Json(page.documents.iter().map(|item| json!({ "id": item.id(), "amount": item.amount })).collect()))
}

async fn write(
    State(items): State<Collection<Item>>,
    Path(id): Path<String>,
    Json(item): Json<Item>,
) -> Result<StatusCode, StatusCode> {
    match items.put(&id, &item).await {
        Ok(receipt) if receipt.created => Ok(StatusCode::CREATED),
        Ok(_) => Ok(StatusCode::OK),
        Err(error) => Err(status(&error)),
    }
}

async fn remove(State(items): State<Collection<Item>>, Path(id): Path<String>) -> StatusCode {
    items.delete(&id).await.map_or_else(|error| status(&error), |_| StatusCode::NO_CONTENT)
}

fn status(error: &WriteError) -> StatusCode {
    match error {
        WriteError::Name(_) | WriteError::Refused { .. } => StatusCode::BAD_REQUEST,
        WriteError::NotFound(_) => StatusCode::NOT_FOUND,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}
