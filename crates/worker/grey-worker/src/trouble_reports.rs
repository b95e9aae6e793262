//! Looks for the troubles of a worker, and repeats them to a server while they last.

use std::path::PathBuf;
use std::time::Duration;

use grey_api::health::Condition;
use grey_node::node_client::{ClusterLink, REPORT_INTERVAL, send_troubles};
use grey_node::troubles::observations::{expiring_certificate, low_space};
use grey_node::troubles::wire;
use grey_wire::ReportTroublesRequest;
use tokio::time::timeout;

/// A worker without troubles looks at its disk and certificate at this interval, and sends nothing.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);

fn worker_margin_bytes(total_bytes: u64) -> u64 {
    total_bytes / 20
}

/// Reports the troubles of this worker, until it ends. Any server takes them, because the way to the leader may be the
/// trouble.
pub async fn report_troubles(link: ClusterLink, data_dir: PathBuf) {
    let mut last_server = 0;
    let observe = || {
        link.troubles.set(Condition::WorkerDiskFilling, low_space(&data_dir, worker_margin_bytes));
        link.troubles.set(Condition::CertificateExpiring, expiring_certificate(&link.identity));
    };
    loop {
        if timeout(IDLE_INTERVAL, link.troubles.until_any()).await.is_err() {
            observe();
            continue;
        }
        // The connections end with the troubles, so that a healthy worker has none of them.
        let servers = link.servers();
        let mut is_troubled = true;
        while is_troubled {
            observe();
            let report =
                ReportTroublesRequest { troubles: wire::encode(link.troubles.list()), ..Default::default() };
            is_troubled = !report.troubles.is_empty();
            let mut places = servers.places();
            places.sort_by_key(|place| place.number != last_server);
            for place in places {
                if send_troubles(&servers, &place, report.clone()).await {
                    last_server = place.number;
                    break;
                }
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }
}
