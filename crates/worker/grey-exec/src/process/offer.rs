//! The results of the trials, as abilities for the cluster and as sentences for people.

use grey_core::{Abilities, Ability, Architecture};
use rustix::thread::CapabilitySet;

use crate::attempt::limits::Limits;
use crate::cgroup::Unenforceable;
use crate::separation::Submitters;
use crate::shim_client::ShimClient;
use crate::trial::Tried;
use grey_machine::restrictions::{Restrictions, own_capabilities};

/// A sentence about each part of the isolation: `Ok` if it works, and otherwise the reason.
pub(super) fn findings(
    limits: &Result<Limits, Unenforceable>,
    tried: &Tried,
    submitters: Submitters,
) -> Vec<Result<String, String>> {
    let mut findings = Vec::new();
    findings.push(match tried.separator(submitters) {
        Ok(Some(separator)) => Ok(separator.description()),
        Ok(None) => {
            Ok("All submitters are trusted, so their tasks can read and write whatever Grey can.".to_owned())
        }
        Err(why) => {
            Err(format!("Tasks of other people cannot be separated, so they do not run here: {why}."))
        }
    });
    for (network, tried) in [("none", &tried.closed_network), ("internet", &tried.gateway_network)] {
        if let Some(Err(why)) = tried.get() {
            findings.push(Err(format!("Tasks under the network rule `{network}` do not run here: {why}.")));
        }
    }
    findings.push(match limits {
        Ok(limits) => Ok(format!(
            "The level `limits` caps memory, CPU time, processes, disk and open files, with {}.",
            limits.groups().description()
        )),
        Err(why) => Err(format!("The level `limits` cannot be enforced: {why}.")),
    });
    findings.extend(tried.full.get().map(|full| match full {
        Ok(confiner) => Ok(confiner.description()),
        Err(why) => Err(format!("The level `full` cannot be enforced: {why}.")),
    }));
    if tried.confiner().is_some_and(|confiner| confiner.switches_users())
        && !own_capabilities().contains(CapabilitySet::SYS_PTRACE)
    {
        findings
            .push(Err("Disk caps miss open files that a task has deleted: the worker lacks CAP_SYS_PTRACE."
                .to_owned()));
    }
    findings.extend(tried.internet.get().map(|internet| match internet {
        Ok(()) => Ok("Tasks at the level `full` can have the network `internet`.".to_owned()),
        Err(why) => Err(format!("Tasks cannot have the network `internet`: {why}.")),
    }));
    findings.extend(tried.images.get().map(|images| match images {
        Ok(()) => Ok("Tasks at the level `full` can have images and archives.".to_owned()),
        Err(why) => {
            Err(format!("Tasks cannot have images and archives, which need an overlay mount: {why}."))
        }
    }));
    findings.extend(tried.mapped_users.get().map(|users| match users {
        Ok(()) => Ok("Tasks of mapped people run as their Unix users.".to_owned()),
        Err(why) => Err(format!("Tasks of mapped people cannot run here: {why}.")),
    }));
    findings
}

/// The abilities of this machine.
pub(super) fn abilities(
    shim_client: &ShimClient,
    limits: &Result<Limits, Unenforceable>,
    tried: &Tried,
    submitters: Submitters,
) -> Abilities {
    let Tried {
        full: confiner,
        internet,
        images,
        mapped_users,
        separation: _,
        closed_network,
        gateway_network,
    } = tried;
    let separator = tried.separator(submitters);
    let is_full = matches!(confiner.get(), Some(Ok(_)));
    let is_supported = |ability: &Ability| match ability {
        Ability::FullIsolation | Ability::Mounts => is_full,
        Ability::User => {
            let at_full = matches!(confiner.get(), Some(Ok(confiner)) if confiner.switches_users());
            let when_separated = matches!(separator, Ok(Some(separator)) if separator.switches_users());
            at_full || when_separated
        }
        Ability::Separated => separator.is_ok(),
        Ability::ClosedNetwork => matches!(closed_network.get(), Some(Ok(()))),
        Ability::GatewayNetwork => matches!(gateway_network.get(), Some(Ok(()))),
        Ability::RunAs => matches!(mapped_users.get(), Some(Ok(()))),
        Ability::Internet => matches!(internet.get(), Some(Ok(()))),
        Ability::Trees => matches!(images.get(), Some(Ok(()))),
        Ability::Limits => limits.is_ok(),
        Ability::OfferedInput => shim_client.takes_new_plans(),
        _ => true,
    };
    let not_full = confiner.get().and_then(|confiner| confiner.as_ref().err());
    let no_internet = internet.get().and_then(|internet| internet.as_ref().err());
    let options: Abilities = Abilities::for_all_options().iter().filter(is_supported).collect();
    let options = if is_full { options } else { Restrictions::here().added_to(&options) };
    options
        .with(limits.as_ref().err().map(|why| Ability::NoLimits(why.obstacle)))
        .with(not_full.map(|why| Ability::NoFullIsolation(why.obstacle)))
        .with(no_internet.map(|why| Ability::NoInternet(why.obstacle)))
        .with([Ability::Exec, Ability::Port, Ability::TrackEntering])
        .with([Ability::Interruption, Ability::KeyboardInterrupt])
        .with(shim_client.outlives().then_some(Ability::Tolerance))
        .with(shim_client.outlives().then_some(Ability::Return))
        .with(matches!(separator, Ok(None)).then_some(Ability::TrustsSubmitters))
        .with([Ability::Samples, Ability::GpuSamples, Ability::Notes])
        .with([Ability::Architecture(Architecture::named(std::env::consts::ARCH))])
}
