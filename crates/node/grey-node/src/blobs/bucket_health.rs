//! Tells the operator how the bucket does.

use std::sync::Arc;

use super::bucket::RequestCounts;
use super::cluster_blobs::Blobs;

impl Blobs {
    /// Checks and probes the bucket of a server, if it has one.
    pub async fn watch_bucket(self: Arc<Blobs>) {
        if let Some(bucket) = self.bucket() {
            bucket.report_damage_to(&self.troubles);
            bucket.watch(&self.troubles).await;
        }
    }

    /// The requests of this server to the bucket, by the labels of their metric.
    pub fn bucket_requests(&self) -> impl Iterator<Item = (Vec<(&'static str, String)>, u64)> {
        let counts =
            self.bucket().map_or_else(|| RequestCounts::default().all(), |bucket| bucket.request_counts());
        counts.into_iter().map(|([operation, outcome], count)| {
            (vec![("operation", operation.to_owned()), ("outcome", outcome.to_owned())], count)
        })
    }
}
