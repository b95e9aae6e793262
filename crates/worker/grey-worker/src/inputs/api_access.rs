//! The connection to the API that a task with `api_access` finds.

use std::path::PathBuf;

use grey_agent::{CONTEXT_FILE, Execution};
use grey_node::attempts::messages::LoopbackRequests;
use grey_node::attempts::task_token;
use grey_node::error::GatherError;
use grey_node::membership::ServerPlace;
use grey_node::node_client::Dialler;
use grey_proof::SigningKey;
use serde_json::json;
use tokio::sync::{oneshot, watch};

/// The way from the tasks of a worker to the API.
pub enum ApiRoute {
    /// The socket of a local cluster is only for its owner, so tasks use the loopback interface.
    Loopback(LoopbackRequests),
    Servers {
        places: watch::Receiver<Vec<ServerPlace>>,
        dialler: Dialler,
        ca_file: PathBuf,
    },
}

/// Makes the connections of attempts.
pub struct ApiAccess {
    /// The key by which the cluster knows this worker.
    pub key: SigningKey,
    pub route: ApiRoute,
}

impl ApiRoute {
    /// The URLs, and the root certificate if they need one.
    async fn open(&self) -> Result<(Vec<String>, Option<String>), String> {
        match self {
            ApiRoute::Loopback(requests) => {
                const STOPS: &str = "the local cluster stops";
                let (reply, answer) = oneshot::channel();
                requests.send(reply).await.map_err(|_| STOPS)?;
                let (address, _) = answer.await.map_err(|_| STOPS)??;
                Ok((vec![format!("http://{address}")], None))
            }
            ApiRoute::Servers { places, dialler, ca_file } => {
                let ca = tokio::fs::read_to_string(ca_file).await;
                let ca = ca.map_err(|error| format!("cannot read {}: {error}", ca_file.display()))?;
                let mut hosts: Vec<String> =
                    places.borrow().iter().map(|place| place.address.clone()).collect();
                // It comes last, because the servers' certificates may lack its name.
                hosts.extend(dialler.last_proxy());
                Ok((hosts.iter().map(|host| format!("https://{host}")).collect(), Some(ca)))
            }
        }
    }
}

impl ApiAccess {
    /// Gives an attempt its token in a secret file. Scripts print their variables, and hand them to other jobs.
    pub(crate) async fn provide(&self, execution: &mut Execution) -> Result<(), GatherError> {
        let opened = self.route.open().await;
        let (addresses, ca) =
            opened.map_err(|reason| GatherError::Failed(format!("`api_access`: {reason}")))?;
        let token =
            task_token::sign(&self.key, execution.attempt, &execution.tenant, execution.spec.work().run_as);
        let context = json!({ "addresses": addresses, "ca": ca, "token": token });
        execution.secrets.files.push((CONTEXT_FILE.to_owned(), context.to_string().into_bytes()));
        Ok(())
    }
}
