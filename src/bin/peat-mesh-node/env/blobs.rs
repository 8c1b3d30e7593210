//! Reads the variables for blobs.

use std::time::Duration;

use peat_mesh::{NodeBuilder, Setting};

use super::{EnvReader, variable};

/// Longest grace period, in seconds: 100 years.
const GRACE_SECS_MAX: u64 = 3_153_600_000;

impl EnvReader<'_> {
    pub(super) fn blobs(&mut self, mut node: NodeBuilder) -> NodeBuilder {
        if let Some(policies) = self.with_commas("PEAT_BLOB_POLICY") {
            node = node.blob_policies(&policies);
        }
        if let Some(secs) = self.grace_secs() {
            node = node.blob_grace_period(Duration::from_secs(secs));
        }
        if let Some(bytes) = self.bytes("PEAT_BLOB_MAX_BYTES", "PEAT_BLOB_MAX_BYTES=20GB") {
            node = node.blob_bytes_max(bytes);
        }
        if let Some(bytes) = self.bytes("PEAT_LEAF_BLOB_MAX_BYTES", "PEAT_LEAF_BLOB_MAX_BYTES=2GB") {
            node = node.leaf_blob_bytes_max(bytes);
        }
        if let Some(is_ephemeral) = self.flag("PEAT_EPHEMERAL", "PEAT_EPHEMERAL=true") {
            node = node.ephemeral(is_ephemeral);
        }
        if let Some(secs) = self.parse("PEAT_HANDOVER_SECS", "a number of seconds", "PEAT_HANDOVER_SECS=30") {
            node = node.handover(Duration::from_secs(secs));
        }
        let (variable, example) = variable(Setting::BlobBandwidth);
        if let Some(bytes) = self.bytes(variable, example) {
            node = node.blob_bandwidth(bytes);
        }
        node
    }

    fn grace_secs(&mut self) -> Option<u64> {
        const VARIABLE: &str = "PEAT_BLOB_GRACE_SECS";
        const EXAMPLE: &str = "PEAT_BLOB_GRACE_SECS=604800, which is 7 days, or 0 to delete nothing";
        let expected = format!("a number from 0 to {GRACE_SECS_MAX}");
        let secs = self.parse(VARIABLE, &expected, EXAMPLE)?;
        if secs > GRACE_SECS_MAX {
            self.wrong(VARIABLE, format!("{secs} is not {expected}"), EXAMPLE);
        }
        Some(secs)
    }

    pub(super) fn bytes(&mut self, variable: &'static str, example: &'static str) -> Option<u64> {
        let text = self.text(variable)?;
        let bytes = peat_mesh::checks::parse_size(&text);
        if bytes.is_none() {
            let expected = "a number of bytes, with KB, MB, GB, TB, KiB, MiB, GiB or TiB";
            self.wrong(variable, format!("{text:?} is not {expected}"), example);
        }
        bytes
    }
}
