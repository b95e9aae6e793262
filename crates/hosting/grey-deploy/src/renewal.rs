//! Renews the token and the issuing key of a cluster before any command, if it is time.

use std::time::Duration;

use grey_client::clock::wall_ms;
use grey_client::error::Error;
use grey_client::system::block_on;
use grey_client::{NoticeKind, Reporter};

use crate::keys::Access;
use crate::login_node;
use crate::record::Record;

const HOUR_MS: u64 = 3_600_000;
/// The longest delay of a command by a renewal.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(15);

fn renew_now(record: &mut Record, reporter: &dyn Reporter) -> Result<(), Error> {
    record.write()?;
    login_node::bring_back(record, &|text| reporter.note(text)).map_err(|failure| failure.error)?;
    let mut access = Access::of(record)?;
    block_on(async {
        let renewal = tokio::time::timeout(RENEWAL_TIMEOUT, access.renew(record, false, reporter));
        renewal.await.map_err(|_| Error::failed("the servers did not answer"))?
    })?;
    login_node::pass_token(record, &access)
}

/// Renews the keys of the cluster behind a context, if this machine has set it up and it is time. Returns whether it has
/// tried. No command fails because of this.
pub fn renew_if_due(context: &str, reporter: &dyn Reporter) -> bool {
    let due = || {
        Record::read(context)
            .ok()?
            .filter(|record| record.renew_at_ms.is_some_and(|at_ms| at_ms <= wall_ms()))
    };
    let Some(_lock) = due().and_then(|_| Record::lock(context).ok()) else { return false };
    let Some(mut record) = due() else { return false };
    // A cluster that is away must not delay every command.
    record.renew_at_ms = Some(wall_ms() + HOUR_MS);
    if let Err(error) = renew_now(&mut record, reporter) {
        let text = format!(
            "warning: the keys of `{context}` were not renewed: {}; `grey cluster up` repairs that",
            error.message
        );
        reporter.notify(NoticeKind::Failure, &text);
    }
    true
}
