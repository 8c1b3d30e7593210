//! The settings of a node for its blobs.

use std::time::Duration;

use peat_mesh_core::index::blob_refs::Policies;

use super::{HANDOVER_MAX, NodeBuilder, Setting};

impl NodeBuilder {
    /// Sets when the node fetches the blobs that documents reference, by collection, such as `maps=eager,archive=pinned,*=lazy`.
    ///
    /// Without a policy, a node with the secret copies the blobs that its near peers have. From a far peer, it only fetches a new blob
    /// that has no second copy.
    ///
    /// The policy `small` acts like `eager` for blobs of up to 16 MiB, and like `lazy` for larger ones.
    pub fn blob_policies(mut self, policies: &str) -> Self {
        match Policies::parse(policies) {
            Ok(policies) => self.config.attachments.policies = policies,
            Err(errors) => errors.into_iter().for_each(|error| self.wrong(Setting::BlobPolicies, error)),
        }
        self
    }

    /// Sets how long the node keeps a blob that no stored version of a document references. Zero means forever. The default is 7 days.
    pub fn blob_grace_period(mut self, time: Duration) -> Self {
        // Rounded up, since 0 is forever.
        self.config.attachments.grace_secs =
            time.as_secs().saturating_add(u64::from(time.subsec_nanos() > 0));
        self
    }

    /// Sets whether the data folder is lost when the node is replaced, as in a pod without a volume. The default is `false`.
    ///
    /// Such a node becomes ready only once it has fetched from its replicas the blobs that its policy calls for. Its replicas are the
    /// peers whose names differ from its own only in the number at the end.
    pub fn ephemeral(mut self, is_ephemeral: bool) -> Self {
        self.config.is_ephemeral = is_ephemeral;
        self
    }

    /// Sets how long a node that is shutting down may spend giving its [replicas](NodeBuilder::ephemeral) the blobs that only it has.
    ///
    /// The time counts from the beginning of the shutdown, and can be up to a day. The default is 20 seconds for an ephemeral node or
    /// with Kubernetes discovery, and zero otherwise.
    pub fn handover(mut self, time: Duration) -> Self {
        self.config.handover = Some(time.min(HANDOVER_MAX));
        self
    }

    /// Limits the disk space of all blobs, in bytes. Each blob is rounded up to whole blocks of 4 KiB. By default, there is no limit.
    pub fn blob_bytes_max(mut self, bytes: u64) -> Self {
        self.config.blob_limits.bytes_max = Some(bytes);
        self
    }

    /// Limits the bandwidth for blobs in each direction, in bytes per second. By default, there is no limit.
    pub fn blob_bandwidth(mut self, bytes_per_second: u64) -> Self {
        self.config.blob_limits.bytes_per_second_max = Some(bytes_per_second);
        self
    }
}
