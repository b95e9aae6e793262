//! A task that listens at a port, and the check of `grey task port` with it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::process::{Child, Command, Stdio};

use crate::wait_until;

/// A Python program that returns the bytes of each connection. It listens at the port in its argument.
pub const ECHO_SERVER: &str = "
import socketserver, sys
class Echo(socketserver.BaseRequestHandler):
    def handle(self):
        while data := self.request.recv(65536):
            self.request.sendall(data)
socketserver.ThreadingTCPServer(('127.0.0.1', int(sys.argv[1])), Echo).serve_forever()
";

/// Sends bytes and the end of the input, and returns the answer.
fn exchange(address: &str, bytes: &[u8]) -> Vec<u8> {
    let (stream, mut answer) = (TcpStream::connect(address).unwrap(), Vec::new());
    stream.set_read_timeout(Some(crate::patience())).unwrap();
    // A connection that is refused in the task ends early, and the answer shows that.
    std::thread::scope(|scope| {
        scope.spawn(|| (&stream).write_all(bytes).and_then(|()| stream.shutdown(Shutdown::Write)));
        drop((&stream).read_to_end(&mut answer));
    });
    answer
}

/// Starts a command `grey task port TASK 0:PORT` for a task with the [`ECHO_SERVER`], and checks that several
/// connections at once get their bytes back. The command goes on.
pub fn forwarded(mut command: Command) -> Child {
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    let Some((address, _)) = line.split_once(" leads to port ") else { panic!("{:?}", crate::finish(child)) };
    wait_until("the task listens", || exchange(address, b"hello") == b"hello");
    std::thread::scope(|scope| {
        for seed in 1..4_u32 {
            let bytes: Vec<u8> = (0..2 << 20).map(|place| (place * seed % 251) as u8).collect();
            scope.spawn(move || assert!(exchange(address, &bytes) == bytes));
        }
    });
    child
}
