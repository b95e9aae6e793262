//! Makes sure that all servers look for content where it is. A data directory names its bucket, and servers tell one
//! another theirs.

use std::path::Path;
use std::time::Duration;

use grey_blob::BlobStore;
use grey_document::Location;

use crate::error::NodeError;
use crate::files::write_new;
use crate::node_client::Servers;

/// The file of a data directory that names the bucket with its content.
const PLACE_FILE: &str = "content-store";
const COMPARE_INTERVAL: Duration = Duration::from_secs(10);

/// Notes that the bucket has all content of a data directory.
pub fn record_place(directory: &Path, location: &Location) -> Result<(), NodeError> {
    write_new(directory, PLACE_FILE, location.to_string().as_bytes())
}

/// Refuses a configuration with which a server would not find its content.
pub fn check_place(
    directory: &Path,
    local: &BlobStore,
    configured: Option<&Location>,
) -> Result<(), NodeError> {
    let path = directory.join(PLACE_FILE);
    let recorded = match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        read => Some(read.map_err(NodeError::io("read", path.display()))?),
    };
    let is_empty =
        || (0..=u8::MAX).all(|folder| local.digests_in(folder).is_ok_and(|digests| digests.is_empty()));
    Err(NodeError::Config(match (recorded, configured) {
        (None, None) => return Ok(()),
        (Some(recorded), Some(configured)) if recorded == configured.to_string() => return Ok(()),
        (None, Some(configured)) if is_empty() => return record_place(directory, configured),
        (None, Some(configured)) => format!(
            "`content.store` is {configured}, but this server has files on its disk; stop all servers, and run \
             `grey cluster move-content` on each"
        ),
        (Some(recorded), None) => {
            format!(
                "the files of this cluster are in {recorded}; set `content.store` or --content-store to it"
            )
        }
        (Some(recorded), Some(configured)) => format!(
            "`content.store` is {configured}, but the files are in {recorded}; if you have copied all objects there, \
             run `grey cluster move-content`"
        ),
    }))
}

/// Returns an error when a server without a bucket learns that another one has one. It would store content where no
/// other server looks for it.
pub async fn until_another_has_a_bucket(
    servers: Servers,
    own_number: u64,
    own: Option<&Location>,
) -> NodeError {
    let mut has_told = false;
    loop {
        for place in servers.others(Some(own_number)) {
            let Ok(other) = servers.membership(&place).await.map(|answer| answer.content_store) else {
                continue;
            };
            match own {
                _ if other.is_empty() => {}
                None => {
                    return NodeError::Config(format!(
                        "server {} keeps its files in {other}; set `content.store` or --content-store to it",
                        place.number
                    ));
                }
                Some(own) if own.to_string() != other && !core::mem::replace(&mut has_told, true) => {
                    tracing::error!(%own, other, server = place.number, "another server has a different `content.store`");
                }
                Some(_) => {}
            }
        }
        crate::rest::pause(COMPARE_INTERVAL).await;
    }
}
