//! The command `secret retire`: who outlasts the end of a secret, and the line that says which one succeeds it.

use serde::Deserialize;

use crate::client::{Client, ClientError, confirm, print, query};
use crate::group::DeviceRow;
use crate::terminal::counted;

#[derive(Deserialize)]
struct RetirementRows {
    present: bool,
    renewed: Vec<DeviceRow>,
    carried_over: Vec<DeviceRow>,
    cut_off: Vec<DeviceRow>,
    lines: Vec<String>,
}

pub(super) async fn retire(client: &Client, id: &str, yes: bool) -> Result<(), ClientError> {
    let path = format!("/members/retirement{}", query([("secret", Some(id.to_owned()))]));
    let RetirementRows { present, renewed, carried_over, cut_off, lines } =
        client.get(&path).await?.good().await?.json().await?;
    let count = |devices: &[DeviceRow]| counted(devices.len() as u64, "device");
    note!("Renewed: {}.", count(&renewed));
    note!("Carried over, and renewed when they return: {}.", count(&carried_over));
    carried_over.iter().for_each(|device| note!("  {device}"));
    note!("Cut off: {}.", count(&cut_off));
    // Once the hubs have forgotten a device, only its whole key lets it in again.
    cut_off.iter().for_each(|device| note!("  {device:#}"));
    if lines.is_empty() {
        return Err(ClientError::Stopped(format!(
            "no group exists, so no device keeps working without the secret {id}"
        )));
    }
    if present && !cut_off.is_empty() {
        confirm(&format!("retiring {id} cuts off {}", count(&cut_off)), yes).await?;
    }
    print(format!("{}\n", lines.join("\n")).as_bytes())?;
    let place = "in each hub's secret file, in `retired` in the Helm chart, and in your safe copy";
    match present {
        true => note!(
            "Put this instead of the `previous:` line {place}. The old secret stops working when you \
             restart the hubs."
        ),
        false => note!("Keep this {place}. A hub that has lost its disk needs it."),
    }
    Ok(())
}
