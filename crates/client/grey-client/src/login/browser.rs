//! A login with a browser: the authorisation code flow for programs (RFC 8252), with PKCE. The provider leads the user's
//! browser to a port of this machine.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use grey_api::{CodeLogin, LoginRequest};
use reqwest::Url;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::provider::{ProviderClient, refused};
use crate::error::Error;
use crate::random::fresh_key;
use crate::system::{is_own_connection, open_in_browser};
use crate::{NoticeKind, Reporter, harmless};

/// The time for a person to log in.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(600);
/// The time for a browser to send its request.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The most bytes of a request that are read.
const MAX_REQUEST_BYTES: usize = 32 * 1024;

/// The outcome of a request to the redirect address.
#[derive(Debug, PartialEq)]
enum Redirected {
    /// The code for the token endpoint.
    Code(String),
    /// The provider's reason for a refusal.
    Refused(String),
}

/// Reads the target of a request. `None` if it does not belong to the login with this state.
fn redirected(target: &str, state: &str) -> Option<Redirected> {
    let url = Url::parse("http://127.0.0.1").ok()?.join(target).ok()?;
    let field = |wanted: &str| {
        url.query_pairs().find(|(name, _)| name == wanted).map(|(_, value)| value.into_owned())
    };
    if url.path() != "/callback" || field("state")? != state {
        return None;
    }
    field("error").map(Redirected::Refused).or_else(|| field("code").map(Redirected::Code))
}

/// Reads a request and answers it.
async fn serve(stream: &mut TcpStream, state: &str) -> std::io::Result<Option<Redirected>> {
    let mut request = Vec::new();
    while !request.windows(4).any(|end| end == b"\r\n\r\n") && request.len() < MAX_REQUEST_BYTES {
        if stream.read_buf(&mut request).await? == 0 {
            break;
        }
    }
    let request = String::from_utf8_lossy(&request);
    let target = request.strip_prefix("GET ").and_then(|rest| rest.split(' ').next());
    let redirected = target.and_then(|target| redirected(target, state));
    let (status, told) = match &redirected {
        Some(Redirected::Code(_)) => ("200 OK", "The terminal completes the login. You can close this page."),
        Some(Redirected::Refused(_)) => ("200 OK", "The login was refused. The terminal shows the reason."),
        None => ("404 Not Found", "This URL belongs to another login."),
    };
    let page = format!("<!doctype html><meta charset=\"utf-8\"><title>Grey</title><p>{told}</p>\n");
    let answer = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/html\r\nContent-Length: {}\r\nCache-Control: no-store\r\n\
         Content-Security-Policy: default-src 'none'\r\nReferrer-Policy: no-referrer\r\nConnection: close\r\n\r\n{page}",
        page.len()
    );
    // A browser that has closed the connection has still brought the code, which counts once.
    if stream.write_all(answer.as_bytes()).await.is_ok() {
        let _ = stream.shutdown().await;
    }
    Ok(redirected)
}

/// Waits for the browser that the provider leads back. Other users of this machine can read the address that is opened,
/// so their connections do not count.
async fn wait_for_redirect(listener: &TcpListener, own: SocketAddr, state: &str) -> Redirected {
    loop {
        // A browser may open connections that it does not use, so each one has little time.
        if let Ok((mut stream, peer)) = listener.accept().await
            && is_own_connection(peer, own)
            && let Ok(Ok(Some(redirected))) = timeout(READ_TIMEOUT, serve(&mut stream, state)).await
        {
            return redirected;
        }
    }
}

/// The address of a login page. Others could start another program than a browser.
fn web_address(endpoint: &str) -> Result<Url, Error> {
    let address = Url::parse(endpoint).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
    address.ok_or_else(|| {
        let shown = harmless(endpoint);
        Error::failed(format!("the identity provider's login page has no web address: `{shown}`"))
    })
}

/// Lets a person log in with a browser of this machine. Port 0 stands for any free one.
pub async fn by_browser(
    provider: &ProviderClient,
    port: u16,
    opens_browser: bool,
    reporter: &dyn Reporter,
) -> Result<LoginRequest, Error> {
    let Some(endpoint) = &provider.endpoints.authorization_endpoint else {
        return Err(Error::failed("the identity provider has no login for browsers"));
    };
    let endpoint = web_address(endpoint)?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
    let listener = listener.map_err(|error| {
        Error::failed(format!("cannot listen on port {port} of 127.0.0.1: {error}"))
            .hint("choose another with --browser=PORT, or log in without --browser")
    })?;
    let own = listener.local_addr().map_err(|error| Error::failed(error.to_string()))?;
    let redirect = format!("http://{own}/callback");
    let state = fresh_key()?;
    let nonce = fresh_key()?;
    let verifier = format!("{}{}", fresh_key()?, fresh_key()?);
    let login = CodeLogin {
        client_id: &provider.client_id,
        redirect: &redirect,
        state: &state,
        nonce: &nonce,
        verifier: &verifier,
        scopes: &provider.scopes,
    };
    let page = login.page(endpoint.as_str());
    reporter.notify(NoticeKind::Prompt, &format!("open {}", harmless(&page)));
    if opens_browser {
        open_in_browser(&page);
    }
    let code = match timeout(LOGIN_TIMEOUT, wait_for_redirect(&listener, own, &state)).await {
        Ok(Redirected::Code(code)) => code,
        Ok(Redirected::Refused(reason)) => return Err(refused(Some(&reason))),
        Err(_) => {
            return Err(Error::failed("nobody logged in within 10 minutes").hint("run `grey login` again"));
        }
    };
    provider.login(provider.tokens(&login.redemption(&code, None)).await?, Some(nonce))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_page_needs_a_web_address() {
        assert!(web_address("https://login.example/authorize?tenant=a").is_ok());
        for other in ["file:///etc/passwd", "ssh://host", "--version", "/authorize", ""] {
            assert!(web_address(other).is_err(), "{other}");
        }
    }

    #[test]
    fn only_the_redirect_of_this_login_counts() {
        let code = Some(Redirected::Code("a b/é".to_owned()));
        assert_eq!(redirected("/callback?code=a+b%2F%C3%A9&state=s&session_state=x", "s"), code);
        let refused = Some(Redirected::Refused("access_denied".to_owned()));
        assert_eq!(redirected("/callback?error=access_denied&state=s", "s"), refused);
        for foreign in
            ["/callback?code=c&state=t", "/callback?code=c", "/?code=c&state=s", "/callback?state=s", "//"]
        {
            assert_eq!(redirected(foreign, "s"), None, "{foreign}");
        }
    }
}
