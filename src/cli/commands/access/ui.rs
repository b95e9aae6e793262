//! `grey ui`: opens the cluster's web page in a browser, and logs the user in.

use std::io::IsTerminal;

use grey_api::{Address, Client, calls};
use grey_client::Reporter;
use grey_client::connection::names::{Names, Purpose, kind_of_id};
use grey_client::connection::session::{Target, connect};
use grey_client::error::Error;
use grey_client::system::block_on;

use super::browser;
use crate::cli::output::Output;

/// Arguments of `grey ui`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey ui                     open the jobs of the cluster
  grey ui j17                 open a job, or a task such as t42
  grey ui --no-browser        only print the link

The link contains your token after the `#`, so do not share it. Browsers do not send that part to servers, and the page
removes it from the URL.")]
pub struct UiArguments {
    /// A job or a task to show, such as j17, t42 or a name
    id: Option<String>,
    /// Print the link, and open no browser
    #[arg(long)]
    no_browser: bool,
}

/// The page of a job or a task.
fn page(id: &str) -> Result<String, Error> {
    let kind = kind_of_id(id).ok_or_else(|| Error::failed(format!("`{id}` is neither a job nor a task")))?;
    Ok(format!("/ui/{kind}s/{id}"))
}

/// The link to a page, with the token behind `#` if there is one.
fn link(address: &str, page: Option<&str>, token: Option<&str>) -> String {
    let next = page.map(|page| format!("?next={page}")).unwrap_or_default();
    let token = token.map(|token| format!("#{token}")).unwrap_or_default();
    format!("{address}/ui/login{next}{token}")
}

/// The address of the cluster for browsers, and the token.
async fn place(client: &Client, target: &Target) -> Result<(String, Option<String>), Error> {
    if let Address::Unix(_) = client.address() {
        // A browser cannot open the socket, so the cluster also listens on the loopback interface.
        let page = client.call(calls::open_web_page()).await?;
        return Ok((page.address, Some(page.token)));
    }
    // Fails if the token is not valid.
    client.call(calls::get_identity()).await?;
    Ok((client.address().to_string(), target.token().map(str::to_owned)))
}

/// Prints the link to the web page, and opens it if a person is there to see it.
pub fn ui(arguments: &UiArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    let (id, (address, token)) = block_on(async {
        let client = connect(target, output).await?;
        let names = Names { client: &client, target, reporter: output };
        let id = match arguments.id.as_deref() {
            Some(name) if name.contains('/') => Some(names.task(Some(name), Purpose::Read).await?),
            Some(name) => Some(names.job(Some(name), Purpose::Read).await?),
            None => None,
        };
        Ok((id, place(&client, target).await?))
    })?;
    let page = id.as_deref().map(page).transpose()?;
    let link = link(&address, page.as_deref(), token.as_deref());
    let shown = serde_json::json!({ "address": address, "link": link });
    output.result(&shown, || format!("{link}\n"))?;
    if address.starts_with("https:") {
        output.note(
            "if the browser does not trust this URL, give it the certificate `browser-ca.pem` of a server",
        );
    }
    if arguments.no_browser || output.is_for_programs() || !std::io::stdout().is_terminal() {
        return Ok(0);
    }
    if !browser::open(&link) {
        output.note("no browser could be opened; open the link yourself");
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_has_token_where_no_server_sees_it() {
        let page = page("j17").unwrap();
        let link = link("http://127.0.0.1:7654", Some(&page), Some("secret"));
        assert_eq!(link, "http://127.0.0.1:7654/ui/login?next=/ui/jobs/j17#secret");
        assert!(super::page("17").is_err() && super::page("j").is_err() && super::page("").is_err());
    }
}
