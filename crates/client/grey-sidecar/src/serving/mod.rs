//! The sidecar: takes the connections of its program, and answers one request at a time on each.

mod comparing;
mod connection;
mod events;
mod listener;
mod relay;
mod saving;
mod transfers;
mod watch;

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use connection::{Reader, Reply, Writer};
use grey_api::{Client, Observer};
use grey_client::error::Error;
use grey_client::system::runtime;
use grey_client::{Bar, Listener, Notice, Reporter};
use grey_taskfile::CallOptions;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::failure::Failure;
use crate::frames::{self, Said};
use crate::{Host, steps};

#[derive(Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
enum Call {
    /// Checks the values of options.
    Options {
        keys: Json,
    },
    Request(relay::Request),
    Exchange(relay::Exchange),
    Follow(relay::Follow),
    Events(relay::Events),
    Upload(transfers::Upload),
    Download(transfers::Download),
    Check(watch::Check),
    Save(saving::Save),
    Compare(comparing::Compare),
}

/// The cluster of a request. Each request names it, so a new sidecar needs nothing from the one before.
#[derive(Clone, PartialEq, Eq, Hash, Deserialize)]
struct Route {
    cluster: String,
    tenant: Option<String>,
}

struct Sidecar {
    host: Host,
    /// Each with a text that tells its cluster from the user's others.
    clients: Mutex<HashMap<Route, (Arc<Client>, String)>>,
    watches: Mutex<watch::Watches>,
    savings: saving::Savings,
}

impl Sidecar {
    fn client_and_place(&self, route: &Route) -> Result<(Arc<Client>, String), Error> {
        if let Some(known) = self.clients.lock().get(route) {
            return Ok(known.clone());
        }
        let target = steps::target_of(&route.cluster, self.host)?;
        let client = target.client(&Collected::default()).with_response_limit(usize::MAX);
        client.act_for(route.tenant.as_deref());
        Ok(self.clients.lock().entry(route.clone()).or_insert((Arc::new(client), target.place())).clone())
    }

    fn client(&self, route: &Route) -> Result<Arc<Client>, Error> {
        Ok(self.client_and_place(route)?.0)
    }
}

/// Serves until the program has ended, and then removes the directory with its temporary files.
pub fn serve(directory: &Path, on_loopback: bool, host: Host) -> Result<(), Error> {
    let runtime = runtime()?;
    let events = events::Events::open();
    let served = runtime.block_on(async {
        let mut listener = listener::Listener::open(on_loopback, &events).await?;
        let watches = Mutex::new(watch::Watches::new(events));
        let sidecar =
            Arc::new(Sidecar { host, clients: Mutex::default(), watches, savings: Default::default() });
        while let Some(connection) = listener.next().await {
            let sidecar = sidecar.clone();
            tokio::spawn(async move {
                if let Some((reader, writer)) = connection.await {
                    // The program has closed the connection.
                    drop(answer_all(&sidecar, reader, writer).await);
                }
            });
        }
        Ok(())
    });
    drop(std::fs::remove_dir_all(directory));
    runtime.shutdown_background();
    served.map_err(|error: std::io::Error| Error::io("start", "the sidecar", &error))
}

async fn answer_all(sidecar: &Arc<Sidecar>, mut reader: Reader, writer: Writer) -> std::io::Result<()> {
    let mut reply = Reply::new(writer);
    loop {
        let (_, request) = frames::read(&mut reader).await?;
        let answered = match serde_json::from_slice(&request) {
            // The rest of the connection belongs to the exchange.
            Ok(Call::Exchange(exchange)) => return relay::exchange(sidecar, exchange, reader, reply).await,
            Ok(Call::Upload(upload)) => transfers::upload(sidecar, upload, &mut reader, &mut reply).await,
            call => {
                let body = connection::read_body(&mut reader).await?;
                let call = call.map_err(|error| Error::usage(format!("the request is invalid: {error}")));
                let answering = async { answer(sidecar, call?, body, &mut reply).await };
                connection::unless_closed(&mut reader, answering).await?
            }
        };
        reply.end(answered).await?;
    }
}

async fn answer(sidecar: &Arc<Sidecar>, call: Call, body: Vec<u8>, reply: &mut Reply) -> Result<(), Failure> {
    match call {
        Call::Options { keys } => {
            CallOptions::read(&keys)?;
            reply.answer(&json!({}));
        }
        Call::Request(request) => relay::request(sidecar, request, body.into(), reply).await?,
        Call::Follow(follow) => relay::follow(sidecar, follow, reply).await?,
        Call::Events(events) => relay::events(sidecar, events, reply).await?,
        Call::Download(download) => reply.answer(&transfers::download(sidecar, download).await?),
        Call::Check(check) => reply.answer(&watch::check(sidecar, check).await?),
        Call::Save(save) => saving::save(sidecar, save, body, reply).await?,
        Call::Compare(compare) => comparing::compare(sidecar, compare, reply).await?,
        Call::Exchange(_) | Call::Upload(_) => {}
    }
    Ok(())
}

/// Keeps the notices of a request for its response.
#[derive(Default)]
struct Collected(Mutex<Vec<Said>>);

impl Reporter for Collected {
    fn report(&self, notice: Notice<'_>) {
        self.0.lock().push(Said::of(notice));
    }

    fn listener(&self) -> Listener {
        Box::new(|_| {})
    }

    fn observer(&self) -> Option<Observer> {
        None
    }

    fn build_log(&self, _text: &str) {}

    fn shows_progress(&self) -> bool {
        false
    }

    fn has_output(&self) -> bool {
        false
    }

    fn progress(&self, _text: &str) {}

    fn bars(&self, _bars: &[Bar], _footer: &str) {}

    fn clear_progress(&self) {}
}
