//! A worker that finds the shim of an earlier version.

use std::io::{BufRead, BufReader, IoSlice, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use grey_agent::{Executor, ExecutorEvent};
use grey_core::{Abilities, Ability, AttemptId, Outcome, SandboxLevel, TaskId};
use grey_exec::ExecError;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketAddrUnix, SocketType,
};

use crate::Test;
use crate::outlive::{ATTEMPT, First, LONG_MS};
use crate::rig::{execution, script, text as text_of};

pub(crate) const TESTS: &[Test] = &[
    ("shim_of_the_last_release_is_replaced_once_it_holds_nothing", shim_of_the_last_release_is_replaced),
    ("shim_before_the_last_release_is_refused_and_keeps_its_attempts", older_shim_is_refused),
];

/// The tags that a shim of 0.5.0 lists.
const RELEASED_TAGS: &str = "GlfkmnidNpOCWyAwvuJerIa";
/// The most descriptors of a message.
const DESCRIPTORS: usize = 5;

/// Runs a proxy of a shim in a copy of this binary, which a test starts. The proxy lists other tags than the shim.
pub(crate) fn played(role: &str, arguments: &[String]) -> bool {
    let ("play-earlier-shim", [shim_socket, tags]) = (role, arguments) else { return false };
    let (shim_socket, moved) = (Path::new(shim_socket), Path::new(shim_socket).with_extension("moved"));
    std::fs::rename(shim_socket, &moved).unwrap();
    let socket = || rustix::net::socket(AddressFamily::UNIX, SocketType::SEQPACKET, None).unwrap();
    let (listener, shim) = (socket(), socket());
    rustix::net::bind(&listener, &SocketAddrUnix::new(shim_socket).unwrap()).unwrap();
    rustix::net::listen(&listener, 1).unwrap();
    println!("ready");
    let worker = rustix::net::accept(&listener).unwrap();
    rustix::net::connect(&shim, &SocketAddrUnix::new(&moved).unwrap()).unwrap();
    let mut listed = tempfile::tempfile().unwrap();
    listed.write_all(tags.as_bytes()).unwrap();
    // The list comes with the shim's first message.
    let mut listed = Some(OwnedFd::from(listed));
    loop {
        let mut sockets = [PollFd::new(&worker, PollFlags::IN), PollFd::new(&shim, PollFlags::IN)];
        poll(&mut sockets, None).unwrap();
        let [worker_speaks, shim_speaks] = sockets.map(|socket| !socket.revents().is_empty());
        if worker_speaks && !pass_on(&worker, &shim, None) {
            return true;
        }
        if shim_speaks && !pass_on(&shim, &worker, listed.take()) {
            return true;
        }
    }
}

/// Forwards a message, with `replacement` instead of its descriptors. Returns false at the end of the connection.
fn pass_on(from: &OwnedFd, to: &OwnedFd, replacement: Option<OwnedFd>) -> bool {
    let mut bytes = [0; 256];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let parts = &mut [IoSliceMut::new(&mut bytes)];
    let length = match rustix::net::recvmsg(from, parts, &mut ancillary, RecvFlags::CMSG_CLOEXEC) {
        Ok(message) if message.bytes > 0 => message.bytes,
        _ => return false,
    };
    let received: Vec<OwnedFd> = ancillary
        .drain()
        .flat_map(|message| match message {
            RecvAncillaryMessage::ScmRights(descriptors) => descriptors.collect(),
            _ => Vec::new(),
        })
        .collect();
    let received = replacement.map_or(received, |file| vec![file]);
    let passed: Vec<_> = received.iter().map(AsFd::as_fd).collect();
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    assert!(passed.is_empty() || ancillary.push(SendAncillaryMessage::ScmRights(&passed)));
    rustix::net::sendmsg(to, &[IoSlice::new(&bytes[..length])], &mut ancillary, SendFlags::NOSIGNAL).is_ok()
}

fn stand_before_shim(shim_socket: &Path, tags: &str) -> Child {
    let mut earlier = Command::new("/proc/self/exe")
        .args(["play-earlier-shim".as_ref(), shim_socket.as_os_str(), tags.as_ref()])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(earlier.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "ready");
    earlier
}

fn older_shim_is_refused() {
    let marks = tempfile::tempdir().unwrap();
    let go = marks.path().join("go");
    let text = format!("until test -e {}; do sleep 0.01; done; echo done", go.display());
    let left = First::new(SandboxLevel::PidNamespace, LONG_MS, LONG_MS, &text).kill();
    let mut earlier = stand_before_shim(&left.door_path(), &RELEASED_TAGS.replace('I', ""));
    assert!(matches!(left.refusal(), ExecError::OutdatedShim { attempts: 1 }));
    earlier.wait().unwrap();
    // Without the proxy, a worker that understands the shim finds the attempt.
    std::fs::rename(left.door_path().with_extension("moved"), left.door_path()).unwrap();
    let next = left.next();
    next.adopt(&text);
    next.expect_started();
    std::fs::write(go, "").unwrap();
    assert_eq!(text_of(&next.expect_finished().stdout), "done\n");
    next.executor().release(ATTEMPT);
    next.ends();
}

fn shim_of_the_last_release_is_replaced() {
    // Given: an attempt that outlived its worker, under a shim of an earlier version.
    let marks = tempfile::tempdir().unwrap();
    let go = marks.path().join("go");
    let text = format!("until test -e {}; do sleep 0.01; done; echo done", go.display());
    let left = First::new(SandboxLevel::PidNamespace, LONG_MS, LONG_MS, &text).kill();
    let mut earlier = stand_before_shim(&left.door_path(), RELEASED_TAGS);
    // When: the next worker starts.
    let next = left.next();
    let assert_released_abilities = || {
        let abilities = next.executor().capabilities().abilities;
        assert!(abilities.has(Ability::Secrets) && abilities.has(Ability::Exec), "{abilities:?}");
        assert!(!abilities.has(Ability::ClosedNetwork), "{abilities:?}");
    };
    // Then: it adopts the attempt, and lists no option that this shim does not support.
    assert_released_abilities();
    next.adopt(&text);
    next.expect_started();
    // When: another attempt starts, ends and is released meanwhile.
    let second = AttemptId { task: TaskId(2), ..ATTEMPT };
    next.executor().start(execution(second, script("true")));
    assert_eq!((next.expect_finished().attempt, earlier.try_wait().unwrap()), (second, None));
    next.executor().release(second);
    assert_released_abilities();
    // When: the first attempt has ended, too, and is released.
    std::fs::write(go, "").unwrap();
    let executed = next.expect_finished();
    assert_eq!((executed.attempt, text_of(&executed.stdout)), (ATTEMPT, "done\n".to_owned()));
    assert_eq!(earlier.try_wait().unwrap(), None, "the next worker could not have had its end");
    next.executor().release(ATTEMPT);
    // Then: a new shim replaces that one, and the worker reports the options.
    earlier.wait().unwrap();
    let ExecutorEvent::Abilities(reported) = next.event() else { panic!("no options were reported") };
    assert_eq!(next.executor().capabilities().abilities, reported);
    assert!(reported.has(Ability::Secrets) && reported.has(Ability::Exec), "{reported:?}");
    if !reported.numbers().starts_with(Abilities::for_all_options().numbers()) {
        grey_testkit::missing("full-isolation", &format!("the worker supports only {reported:?}"));
    }
    let third = AttemptId { task: TaskId(3), ..ATTEMPT };
    next.executor().start(execution(third, script("true")));
    assert_eq!(next.expect_finished().outcome, Outcome::Exited(0));
    next.executor().release(third);
    next.ends();
}
