//! Removes some hosts from a cluster, or stops all of it.

use std::time::Duration;

use grey_api::{Client, NodeStatus, calls};
use grey_client::connection::contexts::Contexts;
use grey_client::error::Error;
use grey_client::system::block_on;
use grey_client::{NoticeKind, Progress, Reporter};

use crate::keys::Access;
use crate::login_node::{self, Link};
use crate::protocol::{Action, Inspection, Role};
use crate::record::{Host, Record};
use crate::secrets_keys;
use crate::up::{ANSWER_TIMEOUT, POLL_INTERVAL, report};

fn stop(record: &Record, host: &Host, deletes_data: bool) -> Result<(), Error> {
    let Some(site) = record.site(host) else { return Ok(()) };
    let ssh = record.ssh_to(host)?;
    if site.is_login_node {
        let link = Link { ssh: &ssh, site: &site };
        if link.is_purged()? {
            login_node::close_tunnel(record, &ssh);
            return Ok(());
        }
        link.take_over(None, &|_| {})?;
    }
    // Backups need these keys. A directory that is too damaged to tell them can be deleted all the same.
    if deletes_data
        && host.is_server
        && let Ok(found) = ssh.ask::<Inspection>(&site.binary, &site, Action::Inspect)
    {
        secrets_keys::keep(&Record::directory(&record.name)?, &found.secrets_keys)?;
    }
    ssh.ask::<()>(&site.binary, &site, Action::Stop { deletes_data })?;
    login_node::close_tunnel(record, &ssh);
    Ok(())
}

async fn nodes_of(client: &Client, record: &Record, host: &Host) -> Result<Vec<NodeStatus>, Error> {
    let mut nodes = client.call(calls::list_nodes()).await?.nodes;
    let Some(site) = record.site(host) else { return Ok(Vec::new()) };
    nodes.retain(|node| {
        Role::ALL.iter().any(|role| node.role == role.name() && node.name == site.node_name(*role))
    });
    Ok(nodes)
}

/// Takes the nodes of a host out of the cluster. A worker finishes its tasks first.
async fn leave(client: &Client, record: &Record, host: &Host, reporter: &dyn Reporter) -> Result<(), Error> {
    let nodes = nodes_of(client, record, host).await?;
    if nodes.iter().any(|node| node.held > Some(0) && node.presence.as_deref() != Some("present")) {
        let name = &host.name;
        let text = format!(
            "{name} has tasks, but no contact; if it is off, `grey node declare-off {name}` ends the wait"
        );
        reporter.notify(NoticeKind::UnexpectedCluster, &text);
    }
    for node in nodes.iter().filter(|node| node.standing != "leaving") {
        // The cluster asks for patience while the other servers copy files.
        while let Err(error) = client.call(calls::remove_node(&node.id)).await {
            let pause_ms = error.problem().and_then(|problem| problem.retry_after_ms);
            tokio::time::sleep(Duration::from_millis(pause_ms.ok_or(error)?)).await;
        }
    }
    let gone = async {
        while !nodes_of(client, record, host).await?.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    reporter.during(&format!("waiting for the tasks on {}", host.name), gone).await
}

fn remove_hosts(
    record: &mut Record,
    names: &[String],
    deletes_data: bool,
    reporter: &dyn Reporter,
) -> Result<Vec<String>, Error> {
    let hosts = names.iter().map(|name| record.host(name).cloned()).collect::<Result<Vec<Host>, Error>>()?;
    if record.servers().all(|server| hosts.iter().any(|host| host.name == server.name)) {
        return Err(Error::usage("that would leave no server")
            .hint(
            "without hosts, `grey cluster down` stops the whole cluster; `grey cluster up --restore BACKUP HOST` moves \
             it to another server",
        ));
    }
    let mut access = Access::of(record)?;
    let mut failed = Vec::new();
    for host in &hosts {
        block_on(async { leave(&access.client(&record.urls())?, record, host, reporter).await })?;
        // Its nodes have left the cluster, so it is safe to forget a host that does not answer.
        if let Err(error) = stop(record, host, deletes_data) {
            report(reporter, &host.destination, &error.hint("it has left the cluster, but its files stay"));
            failed.push(host.destination.clone());
        }
        record.hosts.retain(|other| other.name != host.name);
        record.write()?;
        // A server that has left still knows the issuing key.
        block_on(access.renew(record, true, reporter))?;
        reporter.note(&format!("removed {}", host.destination));
    }
    if record.servers().count() == 2 {
        let text = "warning: with 2 servers, the loss of either stops the cluster; `grey cluster up --servers 3` adds one";
        reporter.notify(NoticeKind::UnexpectedCluster, text);
    }
    Ok(failed)
}

/// Refuses to stop workers whose tasks would run on without anybody to end them.
fn must_be_idle(record: &Record) -> Result<(), Error> {
    let Ok(access) = Access::of(record) else { return Ok(()) };
    let held = block_on(async {
        let client = access.client(&record.urls())?.with_retries(None);
        let nodes = tokio::time::timeout(ANSWER_TIMEOUT, client.call(calls::list_nodes())).await;
        let nodes = nodes.ok().and_then(Result::ok).into_iter().flat_map(|list| list.nodes);
        Ok(nodes
            .filter(|node| node.presence.as_deref() == Some("present"))
            .filter_map(|node| node.held)
            .sum::<u32>())
    });
    match held.unwrap_or(0) {
        0 => Ok(()),
        held => Err(Error::failed(format!("the workers still have {held} task(s)"))
            .hint("wait for them, or cancel their jobs; `grey job queue` lists those")),
    }
}

/// Removes the named hosts, or else stops all nodes. Returns the hosts on which that has failed.
pub fn down(
    name: Option<&str>,
    hosts: &[String],
    deletes_data: bool,
    reporter: &dyn Reporter,
) -> Result<Vec<String>, Error> {
    let name = Record::name_of(name, deletes_data)?;
    let unknown = || {
        let error = Error::usage(format!("this machine has set up no cluster `{name}`"));
        error.hint("`grey down` stops a local cluster")
    };
    Record::read(&name)?.ok_or_else(unknown)?;
    let lock = Record::lock(&name)?;
    let mut record = Record::read(&name)?.ok_or_else(unknown)?;
    // A cluster on Slurm has only the host that the user can name.
    let names_all = record.login_node.is_some() && hosts.iter().all(|name| record.host(name).is_ok());
    if !hosts.is_empty() && !names_all {
        return remove_hosts(&mut record, hosts, deletes_data, reporter);
    }
    if record.login_node.is_some() && record.renew_at_ms.is_some() {
        // Tasks may be running although the tunnel or the server is down. A failure shows again below.
        drop(login_node::bring_back(&mut record, &|text| reporter.note(text)));
    }
    must_be_idle(&record)?;
    let mut failed = Vec::new();
    // Servers come first, so that no further task starts.
    record.hosts.sort_by_key(|host| !host.is_server);
    for host in &record.hosts.clone() {
        match reporter
            .during_blocking(&format!("stopping {}", host.destination), || stop(&record, host, deletes_data))
        {
            Ok(()) if deletes_data => record.hosts.retain(|other| other.name != host.name),
            Ok(()) => {}
            Err(error) => {
                report(reporter, &host.destination, &error);
                failed.push(host.destination.clone());
            }
        }
        record.renew_at_ms = None;
        record.write()?;
    }
    // The server on a login node that was not reached may still run, and submit jobs.
    if record.login_node.is_some() && !failed.is_empty() {
        return Ok(failed);
    }
    if record.context().is_ok_and(|context| context.is_some()) {
        let _lock = Contexts::lock()?;
        let mut contexts = Contexts::read()?;
        contexts.named.remove(&name);
        contexts.current.take_if(|current| *current == name);
        contexts.write()?;
    }
    if record.hosts.is_empty() {
        drop(lock);
        let aside = record.put_aside()?;
        reporter.note(&format!(
            "removed the cluster `{name}` with its data and its context; the keys that its backups need are now in {}",
            aside.display()
        ));
    } else if failed.is_empty() {
        reporter.note(&format!(
            "stopped the cluster `{name}`, and removed its context; `grey cluster up` brings it back with its data"
        ));
    }
    Ok(failed)
}
