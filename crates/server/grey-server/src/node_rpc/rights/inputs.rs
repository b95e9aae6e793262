//! The blobs that a worker may read. It does not say for which attempt it asks, so any of its attempts may need the blob.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use grey_core::{DirectoryReference, Items};
use grey_proof::Digest;

use super::Rights;
use super::holdings::{HeldGroup, View};
use super::listings::{Key, Source};
use super::refusal::Refusal;

/// Sources that one request reads at the same time.
const CONCURRENT_READS: usize = 8;

impl HeldGroup {
    /// Its input directories and checkpoints.
    fn directories(&self) -> impl Iterator<Item = DirectoryReference> {
        let inputs = self.spec.options.directories.iter().flatten().map(|directory| directory.content);
        let checkpoints = self.attempts.iter().filter_map(|attempt| attempt.checkpoint.as_deref());
        inputs.chain(checkpoints.flat_map(|checkpoint| checkpoint.contents()))
    }

    fn names(&self, digest: Digest) -> bool {
        let list = self.stage.as_ref().and_then(|stage| stage.items).and_then(Items::list);
        let indexes = self.directories().map(|directory| directory.index);
        self.spec.blobs().chain(list).chain(indexes).any(|blob| blob.digest == digest)
    }

    fn sources(&self, index: u64) -> Vec<Source> {
        let mut sources: Vec<Source> = self.directories().map(Source::Directory).collect();
        sources.extend(self.spec.index_of_parts().map(Source::Parts));
        let Some(stage) = &self.stage else { return sources };
        let outputs = |key| Source::Outputs { key, stage: stage.clone(), spec: self.spec.clone(), index };
        if self.spec.follows_by_item() {
            // Such a task gets its item without the file.
            sources.extend(self.receivers().map(outputs));
        } else {
            sources.extend(stage.items.and_then(Items::list).map(Source::Items));
            sources.extend((!stage.inputs.is_empty()).then(|| outputs(self.first)));
        }
        sources
    }

    /// Whether these attempts get a blob from the listing of one of their sources.
    fn gets(&self, key: Key, listing: &[Digest], digest: Digest) -> bool {
        let Key::Items(_) = key else { return listing.binary_search(&digest).is_ok() };
        let mut lines = self.attempts.iter().map(|attempt| self.spec.index_of(self.first, attempt.id.task));
        lines.any(|line| listing.get(line as usize) == Some(&digest))
    }
}

impl Rights {
    /// Searches what is in memory. Without a find, it returns the sources that are not.
    fn search<'a>(
        &self,
        view: &'a View,
        worker: Digest,
        digest: Digest,
    ) -> Result<(), Vec<(&'a HeldGroup, Source)>> {
        let mut unread = Vec::new();
        for group in view.groups(worker) {
            if group.names(digest) {
                return Ok(());
            }
            for source in group.sources(view.index) {
                match self.listings.known(source.key()) {
                    Some(listing) if group.gets(source.key(), &listing, digest) => return Ok(()),
                    Some(_) => {}
                    None => unread.push((group, source)),
                }
            }
        }
        Err(unread)
    }

    async fn is_in(&self, group: &HeldGroup, source: Source, digest: Digest) -> Result<bool, Refusal> {
        Ok(group.gets(source.key(), &self.listings.get(source).await?, digest))
    }

    /// Checks that a blob is an input of a worker's attempts, or a list of reads that the worker was asked to confirm.
    pub(crate) async fn may_read(&self, worker: Digest, digest: Digest) -> Result<(), Refusal> {
        if self.holdings.recent().is_some_and(|view| self.search(&view, worker, digest).is_ok())
            || self.questions.is_checking(worker, digest)
        {
            return Ok(());
        }
        let view = self.view().await?;
        let Err(mut unread) = self.search(&view, worker, digest) else { return Ok(()) };
        let (mut reads, mut refusal) = (FuturesUnordered::new(), Refusal::NoInput(digest));
        loop {
            while reads.len() < CONCURRENT_READS
                && let Some((group, source)) = unread.pop()
            {
                reads.push(self.is_in(group, source, digest));
            }
            match reads.next().await {
                Some(Ok(true)) => return Ok(()),
                Some(Ok(false)) => {}
                // An unreadable input of one attempt must not fail the others.
                Some(Err(undecided)) => refusal = undecided,
                None => return Err(refusal),
            }
        }
    }
}
