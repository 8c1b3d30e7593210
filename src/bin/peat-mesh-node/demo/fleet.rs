//! `demo fleet`: a hub, and vehicles that drive, lose their link, and catch up.

use std::time::{Duration, Instant};

use peat_mesh::{CollectionSettings, FormationSecret, History, MemberRights, Node, NodeName};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::interval;

use super::vehicles::{STEP_SECS, position};
use super::{AGREE_SECS_MAX, DemoError, DemoNode, folder, open_browser, start};

/// Each vehicle, and where it drives.
const VEHICLES: [(&str, (f64, f64)); 4] = [
    ("truck-1", (50.11, 8.68)),
    ("truck-2", (48.14, 11.58)),
    ("truck-3", (52.52, 13.40)),
    ("truck-4", (53.55, 9.99)),
];
/// One vehicle after the other is without a link for this many steps.
const OUTAGE_STEPS: u32 = 15;
const LIMIT: Duration = Duration::from_secs(AGREE_SECS_MAX);

/// Starts the hub, and then the vehicles.
pub(super) async fn start_all(
    members: &mut Vec<DemoNode>,
    folders: &mut Vec<TempDir>,
) -> Result<(), DemoError> {
    let data = folder()?;
    members.push(start(&FormationSecret::generate(), "hub", &data, &[]).await?);
    folders.push(data);
    let hub = members[0].node.clone();
    let mut settings = CollectionSettings::default();
    settings.history = History::Latest;
    hub.collection::<Value>("positions")?.configure(settings).await?;
    for (name, _) in VEHICLES {
        let device = NodeName::new(name)?;
        let rights = MemberRights::none().own("orders,positions", &device).map_err(DemoError::new)?;
        let invitation = hub.invite(&device, rights, "").await.map_err(DemoError::new)?;
        let (secret, data) = (invitation.to_text().parse().map_err(DemoError::new)?, folder()?);
        let vehicle = start(&secret, name, &data, &members[..1]).await?;
        members.push(vehicle);
        folders.push(data);
    }
    Ok(())
}

/// Shows orders and an outage. Without `exit`, the vehicles then drive until the program ends.
pub(super) async fn show(members: &[DemoNode], exit: bool) -> Result<(), DemoError> {
    let (hub, vehicles) = (&members[0].node, Vec::from_iter(members[1..].iter().map(|member| &member.node)));
    show!(
        "A hub and {} vehicles run on this machine. Each vehicle has an invitation with --own orders,positions.",
        vehicles.len()
    )?;
    for vehicle in &vehicles {
        order(hub, vehicle, 1).await?;
        vehicle.wait_in_sync(LIMIT).await.map_err(DemoError::new)?;
    }
    drive(&vehicles, 0).await?;
    let (first, name) = (vehicles[0], vehicles[0].name());
    show!("The hub has the orders {}.", ids(hub, "orders").await?)?;
    show!("{name} has only its own: {}.\n", ids(first, "orders").await?)?;

    first.set_online(false);
    show!("{name} loses its link. It completes its order, and the hub writes another one.")?;
    first.collection::<Value>("orders")?.put(&format!("{name}:1"), &json!({ "state": "done" })).await?;
    order(hub, first, 2).await?;
    drive(&vehicles, 1).await?;
    let returned = Instant::now();
    first.set_online(true);
    first.wait_in_sync(LIMIT).await.map_err(DemoError::new)?;
    let done = hub.collection::<Value>("orders")?.get(&format!("{name}:1")).await?;
    show!("Its link is back, and it has caught up after {} ms.", returned.elapsed().as_millis())?;
    show!("  {name} has {}.", ids(first, "orders").await?)?;
    show!("  The hub has {name}:1 as {}.", done.map(peat_mesh::Document::into_value).unwrap_or_default())?;

    let map = format!("{}&view=documents/positions", members[0].console());
    show!(
        "\nThis link logs you in to the hub's console, which shows the fleet, and the positions on a map:\n  {map}"
    )?;
    show!("\nThe console of {name} shows only its own documents:\n  {}", members[1].console())?;
    show!("\nYou can also list the fleet with a command:")?;
    show!(
        "  PEAT_TOKEN={} peat-mesh-node fleet --node http://{}",
        members[0].token,
        members[0].http.address()
    )?;
    if exit {
        return Ok(());
    }
    show!("\nThe vehicles now lose their links in turn. Press Ctrl-C to end the demo and delete its data.")?;
    open_browser(&map);
    let mut steps = interval(Duration::from_secs(STEP_SECS));
    for step in 2..u32::MAX {
        steps.tick().await;
        let away = (step / OUTAGE_STEPS) as usize % vehicles.len();
        vehicles.iter().enumerate().for_each(|(number, vehicle)| vehicle.set_online(number != away));
        drive(&vehicles, step).await?;
    }
    Ok(())
}

async fn order(hub: &Node, vehicle: &Node, number: u32) -> Result<(), DemoError> {
    let id = format!("{}:{number}", vehicle.name());
    hub.collection::<Value>("orders")?.put(&id, &json!({ "state": "open" })).await?;
    Ok(())
}

async fn drive(vehicles: &[&Node], step: u32) -> Result<(), DemoError> {
    for (vehicle, (name, center)) in vehicles.iter().zip(VEHICLES) {
        vehicle.collection::<Value>("positions")?.put(name, &position(center, step, 1)).await?;
    }
    Ok(())
}

async fn ids(node: &Node, collection: &str) -> Result<String, DemoError> {
    let page = node.collection::<Value>(collection)?.list().await?;
    Ok(Vec::from_iter(page.documents.iter().map(peat_mesh::Document::id)).join(", "))
}
