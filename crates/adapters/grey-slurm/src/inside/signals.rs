//! Signals that a process handles on a thread.

use std::task::Poll;

use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

use crate::error::{Result, io};

/// The numbers of signals on Linux, where jobs run.
pub(super) const KILL: u8 = 9;
pub(super) const TERM: u8 = 15;
/// The signals that `srun` passes on to its tasks.
pub(super) const RELAYED: [Signal; 5] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::USR1, Signal::USR2];

/// Calls `handle` for each of these signals that arrives from now on.
pub(super) fn watch(signals: &[Signal], handle: impl Fn(Signal) + Send + 'static) -> Result<()> {
    let start = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let watch = |one: &Signal| {
            Ok((*one, runtime.block_on(async { signal(SignalKind::from_raw(one.as_raw())) })?))
        };
        let mut streams = signals.iter().map(watch).collect::<std::io::Result<Vec<_>>>()?;
        std::thread::Builder::new().spawn(move || {
            runtime.block_on(std::future::poll_fn(|context| {
                for (signal, stream) in &mut streams {
                    while stream.poll_recv(context) == Poll::Ready(Some(())) {
                        handle(*signal);
                    }
                }
                Poll::<()>::Pending
            }));
        })
    };
    start().map(drop).map_err(io("handle", "signals"))
}
