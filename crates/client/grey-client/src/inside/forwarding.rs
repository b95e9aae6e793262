//! `--port`: forwards ports while a command follows its task.

use std::net::{IpAddr, Ipv4Addr};

use bytes::Bytes;
use grey_api::Client;

use super::inspection::{inspect, once_running};
use super::ports::{Listener, Mapping, serve};
use crate::error::Error;
use crate::{NoticeKind, Reporter, harmless};

const HOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

#[derive(Default)]
pub struct Forwarding {
    listeners: Vec<Listener>,
    /// Ports with the same number on both sides. A task in this machine's network needs them itself, so they stay free
    /// until its network is known.
    deferred: Vec<Mapping>,
}

impl Forwarding {
    pub async fn bind(ports: &[Mapping]) -> Result<Forwarding, Error> {
        let mut forwarding = Forwarding::default();
        for mapping in ports.iter().copied() {
            match mapping.local == mapping.port {
                true => forwarding.deferred.push(mapping),
                false => forwarding.listeners.push(Listener::bind(HOST, mapping).await?),
            }
        }
        Ok(forwarding)
    }

    /// Refuses ports that are in use, before a task exists that could have them.
    pub async fn check(&self) -> Result<(), Error> {
        for mapping in &self.deferred {
            Listener::bind(HOST, *mapping).await?;
        }
        Ok(())
    }

    pub fn announce(&self, task: &str, reporter: &dyn Reporter) {
        let bound = self
            .listeners
            .iter()
            .map(|listener| Mapping { local: listener.address.port(), port: listener.port });
        for Mapping { local, port } in bound.chain(self.deferred.iter().copied()) {
            reporter.note(&format!("{HOST}:{local} leads to port {port} of {task}"));
        }
    }

    /// Forwards until it is dropped, because no failure here may cost the task's result. Beside a terminal, it does not
    /// report single connections. `silent` gets the notices of requests, such as those of retries.
    pub async fn serve<T>(
        mut self,
        client: &Client,
        task: &str,
        has_terminal: bool,
        reporter: &dyn Reporter,
        silent: &dyn Reporter,
    ) -> T {
        let say = |error: Error| {
            let hint = error.hint.map(|hint| format!("; {hint}")).unwrap_or_default();
            reporter.notify(NoticeKind::Failure, &harmless(&format!("--port: {}{hint}", error.message)));
        };
        if !self.deferred.is_empty() && !shares_network(client, task, silent).await {
            for mapping in self.deferred {
                self.listeners.extend(Listener::bind(HOST, mapping).await.map_err(say).ok());
            }
        }
        let report = |problem: &str| {
            if !has_terminal {
                reporter.note(problem);
            }
        };
        say(serve(client, task, self.listeners, &report, silent).await);
        core::future::pending().await
    }
}

/// This machine and the network of this process, as `@inspect network` prints them. Only Linux has workers.
fn own_network() -> Option<Vec<u8>> {
    let mut name = std::fs::read("/proc/sys/kernel/random/boot_id").ok()?;
    name.extend(std::fs::read_link("/proc/self/ns/net").ok()?.as_os_str().as_encoded_bytes());
    Some(name)
}

/// Whether the task's `localhost` is that of this process.
async fn shares_network(client: &Client, task: &str, reporter: &dyn Reporter) -> bool {
    let Some(own) = own_network() else { return false };
    let compare = async |_| {
        let mut name = Vec::new();
        let take = async |piece: Bytes| {
            name.extend_from_slice(&piece);
            name.truncate(own.len() + 1);
            Ok(())
        };
        inspect(client, task, &["network"], None, take, reporter).await?;
        Ok(name == own)
    };
    // If the task cannot be entered, the first connection says so.
    once_running(client, task, compare).await.unwrap_or(false)
}
