//! A cluster on somebody else's Slurm. Its server runs on a login node, and is reached through a tunnel.

mod check;
mod setup;

use std::net::{Ipv4Addr, TcpListener};

use grey_api::{ClientError, TlsFault, calls};
use grey_client::connection::tunnels::NotReconnected;
use grey_client::error::Error;
use grey_client::harmless;
use grey_client::system::block_on;
use grey_proof::Digest;
use serde::de::DeserializeOwned;

use crate::keys::Access;
use crate::protocol::{Action, Change, Holder, LoginAction, Role, Site, Woken};
use crate::record::{Host, Record};
use crate::ssh::{Forward, Ssh};
use crate::up::{ANSWER_TIMEOUT, RESTORE_HINT, until};

/// The way to the login node that the login name has led to.
pub(crate) struct Link<'a> {
    pub(crate) ssh: &'a Ssh,
    pub(crate) site: &'a Site,
}

impl Link<'_> {
    fn ask<T: DeserializeOwned>(&self, action: LoginAction) -> Result<T, Error> {
        self.ssh.ask(&self.site.binary, self.site, Action::LoginNode(action))
    }

    /// Whether the cluster's directory is gone. Its server has exited then, because it has lost its claim.
    pub(crate) fn is_purged(&self) -> Result<bool, Error> {
        Ok(!self.ssh.has(&self.site.directory)?)
    }

    /// Makes this host the one that runs the server. File locks may not span hosts, so another host that has run it must
    /// confirm that it has stopped, unless the user has declared that host `off`.
    pub(crate) fn take_over(&self, off: Option<&str>, say: &dyn Fn(&str)) -> Result<(), Error> {
        let claim = || self.ask::<Option<Holder>>(LoginAction::Claim { off: off.map(str::to_owned) });
        let Some(holder) = claim()? else { return Ok(()) };
        let name = harmless(&holder.host);
        say(&format!(
            "the server ran on the login node {name}; logging in there to make sure that it has stopped"
        ));
        let released = self
            .ssh
            .through(&holder.host, holder.ssh_port)
            .and_then(|ssh| Link { ssh: &ssh, site: self.site }.ask::<()>(LoginAction::Release));
        if let Err(error) = released {
            let message = format!(
                "the server ran on {name}, which does not confirm that it has stopped: {}",
                error.message
            );
            return Err(Error::failed(message).hint(format!(
                "if you are sure that {name} is off, or has restarted, run `grey cluster up --declare-off {name}`"
            )));
        }
        match claim()? {
            Some(other) => Err(Error::failed(format!(
                "another command has started the server on {}",
                harmless(&other.host)
            ))),
            None => Ok(()),
        }
    }

    /// Starts the server on this host unless it runs, opens the tunnel to it, and waits for its answer.
    fn wake(
        &self,
        record: &mut Record,
        may_restart: bool,
        secrets_key: Option<Digest>,
    ) -> Result<Woken, Error> {
        let (host, login_node) =
            record.hosts.first().zip(record.login_node.as_ref()).ok_or_else(no_login_node)?;
        let mut node = record.spec(host, Role::Server);
        node.port = login_node.port.unwrap_or(0);
        let woken: Woken = self.ask(LoginAction::Wake {
            node,
            address: login_node.address.clone(),
            may_restart,
            secrets_key,
        })?;
        open_tunnel(record, self.ssh, format!("127.0.0.1:{}", woken.port))?;
        block_on(until(async |_| answer(record).await)).map_err(|error| {
            let log: Vec<String> =
                self.ssh.ask(&self.site.binary, self.site, Action::Log(Role::Server)).unwrap_or_default();
            let lines = String::from_iter(log.iter().map(|line| format!("\n    {}", harmless(line))));
            Error::failed(format!("the server does not answer through the tunnel: {}{lines}", error.message))
                .hint("the site's sshd must allow the forwarding of ports (`AllowTcpForwarding`)")
        })?;
        Ok(woken)
    }
}

fn no_login_node() -> Error {
    Error::failed("the record of the cluster has no login node")
}

/// The login node of a cluster that has one, and has answered once.
fn place_of(record: &Record) -> Option<(Host, Site)> {
    let host = record.hosts.first().filter(|_| record.login_node.is_some())?;
    Some((host.clone(), record.site(host)?))
}

/// Succeeds if the server is at the other end of the tunnel, even if it refuses the request or its keys are too old.
async fn answer(record: &Record) -> Result<(), Error> {
    let client = Access::of(record)?.client(&record.urls())?.with_retries(None);
    match tokio::time::timeout(ANSWER_TIMEOUT, client.call(calls::check_ready())).await {
        Ok(
            Ok(_)
            | Err(ClientError::Refused(_) | ClientError::Unreachable { tls: Some(TlsFault::Expired), .. }),
        ) => Ok(()),
        Ok(Err(error)) => Err(error.into()),
        Err(_) => Err(Error::failed("it is silent")),
    }
}

/// Leads the tunnel to a target. It keeps its port if it can, so that commands that are running find the server again.
fn open_tunnel(record: &mut Record, ssh: &Ssh, target: String) -> Result<(), Error> {
    let master = ssh.master()?;
    let login_node = record.login_node.as_mut().ok_or_else(no_login_node)?;
    let mut tunnel = None;
    if let Some(earlier) = &login_node.tunnel {
        if earlier.target != target {
            master.cancel(earlier);
        }
        tunnel = Some(Forward { port: earlier.port, target: target.clone() })
            .filter(|same| master.forward(same).is_ok());
    }
    if tunnel.is_none() {
        let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
        let port = free.map_err(|error| Error::io("find", "a free port", &error))?.port();
        master.forward(tunnel.insert(Forward { port, target }))?;
    }
    if login_node.tunnel == tunnel {
        return Ok(());
    }
    login_node.tunnel = tunnel;
    record.write()?;
    match record.context()?.and_then(|context| context.token) {
        Some(token) => record.save_context(&token),
        None => Ok(()),
    }
}

pub(crate) fn close_tunnel(record: &Record, ssh: &Ssh) {
    if let (Some(login_node), Ok(master)) = (&record.login_node, ssh.master()) {
        login_node.tunnel.iter().for_each(|tunnel| master.cancel(tunnel));
        master.close();
    }
}

/// Gives the autoscaler on a login node the user's present token.
pub(crate) fn pass_token(record: &Record, access: &Access) -> Result<(), Error> {
    let (Some((host, site)), Some(token)) = (place_of(record), &access.token) else { return Ok(()) };
    Link { ssh: &record.ssh_to(&host)?, site: &site }.ask(LoginAction::Token(token.clone()))
}

/// Opens the tunnel of a cluster on Slurm, and starts its server, as far as they are down. The caller has the lock.
pub(crate) fn bring_back(record: &mut Record, say: &dyn Fn(&str)) -> Result<(), NotReconnected> {
    let Some((host, site)) = place_of(record) else { return Ok(()) };
    if block_on(answer(record)).is_ok() {
        return Ok(());
    }
    let ssh = record.ssh_to(&host)?;
    let link = Link { ssh: &ssh, site: &site };
    // A connection that has outlived a change of the network fails only when it is used.
    if !ssh.master()?.is_open() || ssh.probe().is_err() {
        say(&format!("logging in to {}, because the tunnel is closed", host.destination));
        let logged_in = ssh.probe();
        logged_in.map_err(|error| {
            Error::failed(format!("cannot log in to {}: {}", host.destination, error.message))
        })?;
    }
    let logged_in = |error| NotReconnected { error, is_logged_in: true };
    if link.is_purged().map_err(logged_in)? {
        let error = Error::failed(format!(
            "{} no longer has the cluster's directory {}",
            host.destination, site.directory
        ));
        return Err(logged_in(error.hint(format!("if the site has purged it, {RESTORE_HINT}"))));
    }
    let holder = link.ask(LoginAction::Claim { off: None }).map_err(logged_in)?;
    if let Some(Holder { endpoint: Some(endpoint), .. }) = holder {
        open_tunnel(record, &ssh, endpoint)?;
        if block_on(answer(record)).is_ok() {
            return Ok(());
        }
    }
    link.take_over(None, say)?;
    let woken = link.wake(record, false, None).map_err(logged_in)?;
    if woken.started.change == Change::Started {
        say(&format!("started the server on {} again", harmless(&woken.host)));
    }
    Ok(())
}

/// Brings back the cluster of a context, for a client that has found no server. Returns false if it has no tunnel.
pub fn reconnect(context: &str, say: &dyn Fn(&str)) -> Result<bool, NotReconnected> {
    let has_tunnel = |record: &Record| record.login_node.is_some();
    // The error of the client says more than one about the record.
    if !Record::read(context).is_ok_and(|record| record.as_ref().is_some_and(has_tunnel)) {
        return Ok(false);
    }
    let _lock = Record::wait_for_lock(context)?;
    // The command that had the lock may have stopped the cluster.
    let Some(mut record) = Record::read(context)?.filter(has_tunnel) else { return Ok(false) };
    if record.context()?.is_none() {
        let error = Error::failed("`grey cluster down` has stopped the cluster")
            .hint("`grey cluster up` starts it again");
        return Err(NotReconnected { error, is_logged_in: true });
    }
    let urls = record.urls();
    bring_back(&mut record, say)?;
    if record.urls() != urls {
        return Err(Error::failed(
            "another program has taken the port of the tunnel, which now has another one",
        )
        .hint("run the command again")
        .into());
    }
    Ok(true)
}
