//! Sends the troubles of a worker to a server.

use std::time::Duration;

use grey_wire::ReportTroublesRequest;
use tokio::time::timeout;

use super::servers::Servers;
use crate::membership::ServerPlace;

/// A worker repeats its report at this interval while its troubles last.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(2);
const SEND_TIMEOUT: Duration = Duration::from_secs(3);
/// A report ends after this time, because its worker may be gone. It outlasts 2 servers that do not answer.
pub const REPORT_LIFETIME: Duration = Duration::from_secs(10);
const _: () = assert!(REPORT_INTERVAL.as_secs() + 2 * SEND_TIMEOUT.as_secs() < REPORT_LIFETIME.as_secs());

/// Whether a server has taken a report.
pub async fn send_troubles(servers: &Servers, place: &ServerPlace, report: ReportTroublesRequest) -> bool {
    let sending = async {
        let mut client = servers.to(place).await.ok()?;
        Some(client.report_troubles(report).await.map_or_else(|status| status.code(), |_| tonic::Code::Ok))
    };
    match timeout(SEND_TIMEOUT, sending).await.ok().flatten() {
        Some(tonic::Code::Ok) => true,
        // The connection works, but the server reaches no leader.
        Some(tonic::Code::FailedPrecondition) => false,
        _ => {
            servers.failed(place.number);
            false
        }
    }
}
