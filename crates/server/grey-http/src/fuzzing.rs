//! Entry points for the fuzz targets: request bodies become submissions, batches of a stream and items of a list.

use grey_core::{Resources, Submit, TaskDefaults};

/// The submissions that each endpoint reads from a body. Endpoints that refuse the body are left out.
pub fn submissions(body: &[u8]) -> Vec<Submit> {
    let resources = Resources { cpu_millicores: 1_000, memory_bytes: 1 << 30, disk_bytes: 1 << 30 };
    let defaults = TaskDefaults { resources, timeout_ms: 60_000, output_limit_bytes: 1 << 20, priority: 100 };
    crate::submissions(body, &defaults)
}

/// The batches of a stream that arrives in pieces of `piece_bytes`.
///
/// # Errors
/// The error message for the client.
pub fn batches(text: &[u8], piece_bytes: usize) -> Result<Vec<Vec<u8>>, String> {
    crate::batches(text, piece_bytes)
}

/// The value of `GREY_ITEM` for a line of a list; `None` if the line is invalid.
pub fn item(line: &[u8]) -> Option<String> {
    grey_request::parse_item(line).ok().map(|item| item.text)
}
