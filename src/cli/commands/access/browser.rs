//! Opens a link with a secret in the user's browser.
//!
//! Other users of a machine can read the command lines of its processes, so the link must not be on one. The browser gets
//! the address of this process instead, which leads it to the link. Only processes of the same user are led there.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use grey_client::random::fresh_key;
use grey_client::system::{is_own_connection, open_in_browser};

/// The time for the browser to start and to ask for the link.
const START_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The most bytes of a request that are read.
const MAX_REQUEST_BYTES: usize = 16 * 1024;

/// Opens a link. Returns whether a browser has taken it.
pub fn open(link: &str) -> bool {
    let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)) else { return false };
    let (Ok(own), Ok(code)) = (listener.local_addr(), fresh_key()) else { return false };
    open_in_browser(&format!("http://{own}/{code}")) && lead(&listener, own, &code, link, START_TIMEOUT)
}

/// Leads the first browser that knows the code to the link. Returns whether one came in time.
fn lead(listener: &TcpListener, own: SocketAddr, code: &str, link: &str, timeout: Duration) -> bool {
    let begun = Instant::now();
    if listener.set_nonblocking(true).is_err() {
        return false;
    }
    while begun.elapsed() < timeout {
        match listener.accept() {
            Ok((stream, peer)) => {
                let is_known = is_own_connection(peer, own);
                if answer(stream, is_known, code, link).unwrap_or(false) {
                    return true;
                }
            }
            Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
    false
}

/// Answers a request. Returns whether it got the link.
fn answer(mut stream: TcpStream, is_known: bool, code: &str, link: &str) -> std::io::Result<bool> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    let (mut request, mut piece) = (Vec::new(), [0u8; 1_024]);
    while !request.windows(4).any(|end| end == b"\r\n\r\n") && request.len() < MAX_REQUEST_BYTES {
        match stream.read(&mut piece)? {
            0 => break,
            read => request.extend_from_slice(piece.get(..read).unwrap_or_default()),
        }
    }
    let is_asked = is_known && request.starts_with(format!("GET /{code} ").as_bytes());
    let (status, location) = if is_asked {
        ("303 See Other", format!("Location: {link}\r\n"))
    } else {
        ("404 Not Found", String::new())
    };
    write!(
        stream,
        "HTTP/1.1 {status}\r\n{location}Cache-Control: no-store\r\nReferrer-Policy: no-referrer\r\n\
         Content-Length: 0\r\nConnection: close\r\n\r\n"
    )?;
    Ok(is_asked)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    #[test]
    fn browser_with_the_code_gets_the_link_once() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let own = listener.local_addr().unwrap();
        let leading = std::thread::spawn(move || lead(&listener, own, "c0de", "http://x/#t", START_TIMEOUT));
        let refused = request(own, "/favicon.ico");
        assert!(refused.starts_with("HTTP/1.1 404") && !refused.contains("#t"), "{refused}");
        let led = request(own, "/c0de");
        assert!(led.starts_with("HTTP/1.1 303") && led.contains("Location: http://x/#t\r\n"), "{led}");
        assert!(leading.join().unwrap(), "it answers no further request");
    }

    #[test]
    fn connection_of_another_user_does_not_get_the_link() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let own = listener.local_addr().unwrap();
        let answering =
            std::thread::spawn(move || answer(listener.accept().unwrap().0, false, "c0de", "http://x/#t"));
        assert!(request(own, "/c0de").starts_with("HTTP/1.1 404"));
        assert!(!answering.join().unwrap().unwrap());
    }
}
