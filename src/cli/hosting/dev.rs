//! `grey dev` and `grey down`.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use grey_api::{Client, ClientError, calls};
use grey_client::connection::session::Target;
use grey_client::error::Error;
use grey_client::system::{block_on, is_locked};
use grey_client::{Progress, Reporter};
use grey_disk::StoreError;
use grey_exec::Submitters;
use grey_hosting::{LocalOptions, Ready, run_local};
use grey_node::error::NodeError;

use super::node_config::LocalSettings;
use super::node_flags::Foreground;
use super::serve::log_to_stderr;
use crate::cli::output::Output;

/// How long `grey down` waits for the process to end.
const END_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for a process that has agreed to end. It removes its copies of inputs, which takes minutes on a slow disk.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(600);

/// Arguments of `grey dev`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey dev                            listen on 127.0.0.1:7654 until Ctrl-C
  grey dev --listen 127.0.0.1:8000    on another port
  grey --data-dir ./try dev           with data of its own
  grey dev --label zone=a --device gpu=2    a worker that tasks may choose by its label, with two GPUs
  grey dev --mount data=/data          a directory that tasks may name: `grey run --mount data ls /data`
  grey dev --metrics-listen 7655      metrics at http://127.0.0.1:7655/metrics
  grey dev --traces-endpoint http://127.0.0.1:4317     spans to an OpenTelemetry collector
  grey dev --retain-logs 7d --retain-history 1000d     other retention times, for this start only")]
pub struct DevArguments {
    /// Loopback address to listen on
    #[arg(long, default_value = "127.0.0.1:7654", value_name = "ADDRESS", help_heading = "Node")]
    listen: SocketAddr,
    #[command(flatten)]
    settings: LocalSettings<Foreground>,
}

/// Runs the local cluster in the foreground.
pub fn dev(arguments: &DevArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    let data_dir = target.directory()?.to_path_buf();
    log_to_stderr("warn");
    let environment = |name: &str| std::env::var(name).ok();
    let options = arguments.settings.options(&data_dir, Submitters::TrustedIfNeeded, environment)?;
    let options = LocalOptions { listen: Some(arguments.listen), ..options };
    let outcome = run_local(
        &options,
        Box::new(|ready: &Ready| {
            // A closed stdout must not end the cluster.
            drop(output.result(&announcement(ready, &data_dir), || announced(ready, &data_dir)));
        }),
    );
    outcome.map(|()| 0).map_err(|error| {
        let failure = Error::failed(error.to_string());
        match error {
            NodeError::Store(StoreError::Locked { .. }) => {
                failure.hint("`grey down` stops the background process of this data directory")
            }
            _ => failure,
        }
    })
}

fn metrics_url(address: SocketAddr) -> String {
    format!("http://{address}/metrics")
}

fn announcement(ready: &Ready, data_dir: &Path) -> serde_json::Value {
    serde_json::json!({
        "address": ready.address.map(|address| format!("http://{address}")),
        "token": ready.token,
        "metrics": ready.metrics.map(metrics_url),
        "socket": ready.socket,
        "cluster": ready.cluster,
        "sandbox": ready.sandbox,
        "data_dir": data_dir,
    })
}

fn announced(ready: &Ready, data_dir: &Path) -> String {
    let address = ready.address.map(|address| format!("http://{address}")).unwrap_or_default();
    let metrics =
        ready.metrics.map(|address| format!("metrics  {}\n", metrics_url(address))).unwrap_or_default();
    format!(
        "cluster  {}\ndata     {}\nsandbox  {}\nsocket   {}\n{metrics}\nIn another shell:\n  export GREY_ADDR={address}\n  export GREY_TOKEN={}\n  grey run -- echo hello\n\nCtrl-C stops it; the data stays.\n",
        ready.cluster,
        data_dir.display(),
        ready.sandbox,
        ready.socket.display(),
        ready.token.as_deref().unwrap_or_default(),
    )
}

fn silent(client: &Client) -> ClientError {
    let reason = format!("no answer within {} s", END_TIMEOUT.as_secs());
    ClientError::Broken { address: client.address().to_string(), reason }
}

/// Ends the local cluster's background process.
pub fn down(target: &Target, output: &Output) -> Result<u8, Error> {
    let directory = target.directory()?.to_path_buf();
    block_on(async {
        let client = target.client(output);
        let status = tokio::time::timeout(END_TIMEOUT, client.call(calls::get_cluster())).await;
        let status = match status.unwrap_or_else(|_| Err(silent(&client))) {
            Ok(status) => status,
            Err(ClientError::Broken { .. }) if !is_locked(&directory) => return Ok(0),
            Err(ClientError::Unreachable { .. }) => {
                if is_locked(&directory) && grey_node::format::check_local_directory(&directory).is_ok() {
                    crate::cli::start::check_directory(&directory)?;
                }
                output.note(&format!("no local cluster runs in {}", directory.display()));
                return Ok(0);
            }
            Err(error) => return Err(error.into()),
        };
        let begun = Instant::now();
        let asked = client.call(calls::shut_down_cluster());
        // Without an answer the process may already be ending, stopped by another command. The loop below finds out.
        let timeout = match tokio::time::timeout(END_TIMEOUT, asked).await {
            Ok(Err(error @ ClientError::Refused(_))) => return Err(error.into()),
            Ok(Ok(_)) => CLEANUP_TIMEOUT,
            Ok(Err(_)) | Err(_) => END_TIMEOUT,
        };
        let ending = async {
            // The process releases the directory last, so wait for that.
            while Path::new(&format!("/proc/{}/fd", status.process_id)).exists() && is_locked(&directory) {
                if begun.elapsed() > timeout {
                    return Err(Error::failed(format!("process {} does not stop", status.process_id)));
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            Ok(())
        };
        output.during("stopping the local cluster", ending).await?;
        output.note(&format!("stopped the local cluster in {}; its data stays", directory.display()));
        if status.jobs_live > 0 {
            output.note(&format!(
                "{} job(s) were not finished when the stop began; the next command that uses the cluster \
                 continues them, and their running tasks start again, unless they were cancelled or have used \
                 up `retries.infrastructure`",
                status.jobs_live
            ));
        }
        Ok(0)
    })
}
