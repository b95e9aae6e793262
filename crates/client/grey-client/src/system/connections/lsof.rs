//! Asks `lsof`, which macOS has in place of a stable interface to its table of sockets.

use std::net::SocketAddr;

use super::is_same_end;

/// Whether the other end of a loopback connection belongs to this user.
#[cfg(not(target_os = "linux"))]
pub fn is_own_connection(peer: SocketAddr, own: SocketAddr) -> bool {
    let mut lsof = std::process::Command::new("/usr/sbin/lsof");
    // It prints numbers instead of names, and only the sockets that meet both conditions.
    lsof.args(["-b", "-w", "-n", "-P", "-Fn", "-a"]);
    lsof.arg(format!("-u{}", rustix::process::getuid().as_raw()));
    lsof.arg(format!("-iTCP:{}", peer.port()));
    lsof.output().is_ok_and(|output| lists(&String::from_utf8_lossy(&output.stdout), peer, own))
}

/// Whether the output of `lsof -Fn` has a socket at `from` that is connected to `to`.
fn lists(output: &str, from: SocketAddr, to: SocketAddr) -> bool {
    let is_end = |text: &str, end| text.parse().is_ok_and(|listed| is_same_end(listed, end));
    let mut sockets = output.lines().filter_map(|line| line.strip_prefix('n')?.split_once("->"));
    sockets.any(|(local, remote)| is_end(local, from) && is_end(remote, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_takes_only_the_end_of_the_peer() {
        let output = "p71\nf3\nn127.0.0.1:8888\nf4\nn127.0.0.1:8888->127.0.0.1:50001\n\
            p72\nf3\nn127.0.0.1:50002->127.0.0.1:8888\nf4\nn[::1]:50003->[::1]:8888\n\
            f5\nn[::ffff:127.0.0.1]:50004->[::ffff:127.0.0.1]:8888\n";
        for (from, to, expected) in [
            ("127.0.0.1:50001", "127.0.0.1:8888", false),
            ("127.0.0.1:50002", "127.0.0.1:8888", true),
            ("127.0.0.1:50002", "127.0.0.1:8889", false),
            ("[::1]:50003", "[::1]:8888", true),
            ("127.0.0.1:50004", "127.0.0.1:8888", true),
        ] {
            assert_eq!(lists(output, from.parse().unwrap(), to.parse().unwrap()), expected, "{from}");
        }
    }
}
