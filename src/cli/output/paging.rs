//! Prints a listing that the API answers in pages.

use grey_api::{Call, Client};
use grey_client::error::Error;
use serde::Serialize;

use super::streams::{Output, table_part};

/// The most items of a page.
const MAX_PAGE: u64 = 1_000;

/// A page of a listing.
pub trait Page: Serialize + Sized {
    type Item: Serialize;
    /// The parameters of its request.
    type Query;
    /// The request for a page that begins at `next`.
    fn request(list: Call<Self, Self::Query>, limit: u64, next: Option<&str>) -> Call<Self, Self::Query>;
    /// Its items and where the next page begins.
    fn parts(&mut self) -> (&mut Vec<Self::Item>, &mut Option<String>);
    /// The header of a table of them.
    fn header(wide: bool) -> Vec<&'static str>;
    /// A row for each.
    fn rows(items: &[Self::Item], wide: bool) -> Vec<Vec<String>>;
    /// Notes facts about the items that their rows lack.
    fn note(_items: &[Self::Item], _output: &Output) {}
}

/// Fetches and prints at most `limit` items, 0 for all. Prints JSON and YAML as one document at the end, and
/// other formats page by page, so that a listing may have any length. Returns the start of the next page.
pub async fn print<P: Page>(
    client: &Client,
    list: Call<P, P::Query>,
    limit: u64,
    output: &Output,
) -> Result<Option<String>, Error> {
    let (mut whole, mut printed, mut from): (Option<P>, u64, Option<String>) = (None, 0, None);
    let (mut has_header, mut widths) = (false, Vec::new());
    loop {
        let left = if limit == 0 { MAX_PAGE } else { limit - printed };
        let mut page = client.call(P::request(list.clone(), left.min(MAX_PAGE), from.as_deref())).await?;
        let (items, next) = page.parts();
        printed += items.len() as u64;
        from = next.clone();
        if output.is_one_document() {
            let Some(whole) = &mut whole else {
                whole = Some(page);
                if ends(limit, printed, &from) {
                    break;
                }
                continue;
            };
            let (all, go_on) = whole.parts();
            all.append(items);
            *go_on = from.clone();
        } else {
            // A page can be empty although a later one is not.
            let is_last = ends(limit, printed, &from);
            if !items.is_empty() || (is_last && !has_header) {
                let header = if has_header { Vec::new() } else { P::header(output.is_wide()) };
                output
                    .results(items, || table_part(&mut widths, &header, &P::rows(items, output.is_wide())))?;
                P::note(items, output);
                has_header = true;
            }
        }
        if ends(limit, printed, &from) || output.is_closed() {
            break;
        }
    }
    if let Some(whole) = &whole {
        output.result(whole, String::new)?;
    }
    // After a closed pipe, a hint on a higher limit would be wrong.
    Ok(from.filter(|_| !output.is_closed()))
}

fn ends(limit: u64, printed: u64, next: &Option<String>) -> bool {
    next.is_none() || (limit > 0 && printed >= limit)
}
