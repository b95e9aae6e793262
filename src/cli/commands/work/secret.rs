//! `grey secret`: manages secrets of a tenant.

use std::io::{self, BufRead, IsTerminal, Read};
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grey_api::{Call, Client, SecretRequest, SecretStatus, SecretsKeyStatus, calls};
use grey_client::connection::routes::{checked_name, tenant_name};
use grey_client::connection::session::{Target, connect, tenant_of};
use grey_client::error::{Error, INTERRUPTED};
use grey_client::system::{InputMode, block_on, interrupts};
use grey_client::{Reporter, harmless};
use grey_io::text;
use grey_request::limits;

use crate::cli::output::{Output, table};

/// How often the command looks whether all secrets have the next key.
const REKEY_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Subcommands of `grey secret`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  grey secret set DB_PASSWORD                          type the value; it is not shown
  grey secret set tls.key --from-file tls.key
  grey run --secret DB_PASSWORD -- ./migrate           gives the task $DB_PASSWORD
  grey run --secret-file tls.key -- sh -c 'curl --key $GREY_SECRETS/tls.key https://db.example.com'

Grey never shows a value again. But if a task prints a secret, it is stored with the task's output, unmasked.")]
pub enum SecretCommand {
    /// Create a secret, or replace its value, which comes from standard input or a file
    Set(SetArguments),
    /// List secrets, without their values
    List {
        #[command(flatten)]
        tenant: TenantArgument,
    },
    /// Remove a secret. Running tasks keep it, and waiting tasks that name it fail
    Remove {
        /// Name of the secret
        name: String,
        #[command(flatten)]
        tenant: TenantArgument,
    },
    /// Encrypt the secrets of all tenants with another key, while tasks run (operators)
    ///
    /// The servers create the new key, unless you provide your own key file. In that case, first write the new key
    /// beside that file, under the same name plus `.next`.
    Rekey {
        /// Return at once. `grey cluster status` shows the progress
        #[arg(long)]
        no_wait: bool,
    },
}

/// The tenant of secrets.
#[derive(clap::Args)]
pub struct TenantArgument {
    /// Tenant of the secrets [default: the context's, else that of the token, else `default`] [env: GREY_TENANT]
    #[arg(long, short, value_name = "TENANT")]
    tenant: Option<String>,
}

impl TenantArgument {
    fn name(&self) -> Option<&str> {
        self.tenant.as_deref()
    }
}

/// Arguments of `grey secret set`.
#[derive(clap::Args)]
pub struct SetArguments {
    /// Name: letters, digits, `_`, `.` and `-`; avoid `.` and `-` if tasks get it as an environment variable
    name: String,
    /// File with the value, which is taken as it is [default: standard input, without the newline if it is a single
    /// line]
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// Remove whitespace, newlines and a byte order mark around the value, and store it as UTF-8
    #[arg(long)]
    trim: bool,
    #[command(flatten)]
    tenant: TenantArgument,
}

/// The most bytes of a line that a terminal keeps. It drops the rest.
const TYPED_LINE_BYTES: usize = 4_095;

/// Reads a value with its line end, and one byte more than it may have.
fn read(source: impl Read, what: impl core::fmt::Display) -> Result<Vec<u8>, Error> {
    let mut value = Vec::new();
    let limit = limits::SECRET_BYTES;
    let read = source.take(limit as u64 + 3).read_to_end(&mut value);
    read.map_err(|error| Error::io("read", what, &error))?;
    Ok(value)
}

/// The value without the end of its line, if it is a single one: `echo` adds it. Files with several lines, such as
/// private keys, need the last one.
fn without_line_end(mut value: Vec<u8>) -> Vec<u8> {
    if value.iter().position(|byte| *byte == b'\n') == value.len().checked_sub(1) && value.pop().is_some() {
        value.pop_if(|last| *last == b'\r');
    }
    value
}

/// Whether a value is only white space and a byte order mark, as a failed export leaves it.
fn is_blank(value: &[u8]) -> bool {
    text::decode(value).is_ok_and(|text| text.trim().is_empty())
}

/// The value of a text file without the bytes that editors and shells put around it; `None` if it is no text.
fn trimmed(value: &[u8]) -> Option<String> {
    let text = text::decode(value).ok()?;
    let is_invisible = |letter: char| letter.is_whitespace() || letter == '\u{200b}';
    Some(text.trim_matches(is_invisible).to_owned())
}

/// The note for a value of one line with invisible bytes. Files of several lines, such as keys, need their last end.
fn invisible_bytes(value: &[u8]) -> Option<String> {
    let line = trimmed(value).filter(|line| !line.contains('\n') && line.as_bytes() != value)?;
    let found = match core::str::from_utf8(value).ok().and_then(|text| text.split_once(&line)) {
        None => "is UTF-16 text".to_owned(),
        Some((before, after)) => {
            let ends = [("begins", before), ("ends", after)].into_iter().filter(|(_, end)| !end.is_empty());
            let ends =
                ends.map(|(verb, end)| format!("{verb} with \"{:.40}\"", end.escape_default().to_string()));
            ends.collect::<Vec<_>>().join(" and ")
        }
    };
    Some(format!(
        "the value {found}, and tasks get it like that; set it again with --trim if they should not"
    ))
}

/// Reads a line that a person types, without showing it. `None` after Ctrl-C.
async fn typed(terminal: &InputMode, name: &str, output: &Output) -> Result<Option<Vec<u8>>, Error> {
    let mut interrupts = interrupts()?;
    terminal.hide_lines().map_err(|_| {
        Error::usage("this terminal would show the value").hint("pipe the value, or use --from-file")
    })?;
    output.note(&format!("type the value of {}, then Enter; it is not shown", harmless(name)));
    let (sender, line) = tokio::sync::oneshot::channel();
    // The thread ends with the process if nobody presses Enter.
    std::thread::spawn(move || {
        let mut line = Vec::new();
        let read = io::stdin().lock().take(limits::SECRET_BYTES as u64 + 2).read_until(b'\n', &mut line);
        drop(sender.send(read.map(|_| line)));
    });
    let line = tokio::select! {
        line = line => Some(line),
        _ = interrupts.recv() => None,
    };
    let has_more = line.is_some() && terminal.has_further_input();
    terminal.restore().map_err(|error| Error::io("restore", "the terminal", &error))?;
    let Some(line) = line else { return Ok(None) };
    let line = line.map_err(|_| Error::failed("the value was not read"))?;
    let line = line.map_err(|error| Error::io("read", "the value", &error))?;
    if has_more || line.strip_suffix(b"\n").unwrap_or(&line).len() >= TYPED_LINE_BYTES {
        let message =
            format!("a typed value is 1 line of fewer than {TYPED_LINE_BYTES} bytes; nothing was stored");
        return Err(Error::usage(message).hint("pipe the value, or use --from-file"));
    }
    Ok(Some(line))
}

async fn value(arguments: &SetArguments, output: &Output) -> Result<Option<Vec<u8>>, Error> {
    let given = match &arguments.from_file {
        Some(path) => {
            let opened = std::fs::File::open(path);
            let file = opened.map_err(|error| Error::io("read", path.display(), &error))?;
            read(file, path.display())?
        }
        None if io::stdin().is_terminal() => {
            let mode = InputMode::current().map_err(|error| Error::io("use", "the terminal", &error))?;
            let mode = mode.ok_or_else(|| Error::failed("standard input has changed"))?;
            match typed(&mode, &arguments.name, output).await? {
                Some(line) => without_line_end(line),
                None => return Ok(None),
            }
        }
        None => without_line_end(read(io::stdin().lock(), "standard input")?),
    };
    let limit = limits::SECRET_BYTES;
    if given.len() > limit {
        let message = format!("the value has more than {limit} bytes, which is the limit");
        return Err(Error::usage(message).hint("give large files to the task as inputs"));
    }
    if is_blank(&given) {
        let hint = "pipe the value, type it, or use --from-file";
        return Err(Error::usage("the value is empty or blank; nothing was stored").hint(hint));
    }
    if arguments.trim {
        let not_text = || Error::usage("the value is not text; nothing was stored").hint("leave out --trim");
        return trimmed(&given).map(|text| Some(text.into_bytes())).ok_or_else(not_text);
    }
    invisible_bytes(&given).iter().for_each(|note| output.note(note));
    Ok(Some(given))
}

fn secret_name(name: &str) -> Result<&str, Error> {
    checked_name(name, "a secret's name; use letters, digits, `_`, `.` and `-`")
}

fn removal(tenant: &str, name: &str) -> Result<Call<SecretStatus>, Error> {
    Ok(calls::remove_secret(tenant_name(tenant)?, secret_name(name)?))
}

fn request(value: Vec<u8>) -> SecretRequest {
    match String::from_utf8(value) {
        Ok(text) => SecretRequest { value: Some(text), value_base64: None },
        Err(error) => SecretRequest { value: None, value_base64: Some(STANDARD.encode(error.as_bytes())) },
    }
}

/// Replaces the key of all secrets. Returns its status once they all have the next one, unless the user does not wait.
async fn rekey(client: &Client, no_wait: bool, output: &Output) -> Result<Option<SecretsKeyStatus>, Error> {
    let begun = client.call(calls::replace_secrets_key()).await?;
    if no_wait || begun.remaining.is_none() {
        return Ok(Some(begun));
    }
    output.note(&format!("encrypting {} secret(s) with the next key", begun.secrets));
    let (mut interrupts, mut has_warned) = (interrupts()?, false);
    loop {
        tokio::select! {
            () = tokio::time::sleep(REKEY_POLL_INTERVAL) => {}
            _ = interrupts.recv() => {
                output.note("the servers continue; `grey cluster status` shows the progress");
                return Ok(None);
            }
        }
        let status = client.call(calls::get_cluster()).await?;
        let lost = status.servers.iter().find(|server| server.replication.state == "lost");
        let lost = lost.map(|server| harmless(&server.name));
        // The last secret may have been removed meanwhile.
        let Some(key) = status.secrets else { return Ok(Some(begun)) };
        if key.remaining.is_none() && key.key != begun.key {
            return Ok(Some(key));
        }
        if let Some(lost) = lost.filter(|_| !has_warned && key.remaining == begun.remaining) {
            has_warned = true;
            output.note(&format!(
                "a majority of the servers must have the key first, without leaving ones; if this lasts, bring {lost} \
                 back or remove it"
            ));
        }
    }
}

fn listed(secrets: &[SecretStatus]) -> String {
    let row = |secret: &SecretStatus| {
        vec![
            harmless(&secret.name),
            secret.version.to_string(),
            grey_proof::utc(secret.changed_at_ms).unwrap_or_default(),
            harmless(&secret.changed_by),
        ]
    };
    let rows: Vec<Vec<String>> = secrets.iter().map(row).collect();
    table(&["SECRET", "VERSION", "CHANGED", "BY"], &rows)
}

/// Runs a subcommand of `grey secret`.
pub fn secret(command: &SecretCommand, target: &Target, output: &Output) -> Result<u8, Error> {
    block_on(async {
        match command {
            SecretCommand::Set(arguments) => {
                // A wrong name costs no typing.
                let name = secret_name(&arguments.name)?;
                let Some(value) = value(arguments, output).await? else { return Ok(INTERRUPTED) };
                let client = connect(target, output).await?;
                let tenant = tenant_of(&client, arguments.tenant.name(), target).await?;
                let set =
                    client.call(calls::set_secret(tenant_name(&tenant)?, name, &request(value))).await?;
                output.result(&set, || format!("{}\n", set.name))?;
                output.note(&format!("version {} of tenant {}", set.version, harmless(&tenant)));
            }
            SecretCommand::List { tenant } => {
                let client = connect(target, output).await?;
                let tenant = tenant_of(&client, tenant.name(), target).await?;
                let list = client.call(calls::list_secrets(tenant_name(&tenant)?)).await?;
                output.results(&list.secrets, || listed(&list.secrets))?;
            }
            SecretCommand::Remove { name, tenant } => {
                let client = connect(target, output).await?;
                let tenant = tenant_of(&client, tenant.name(), target).await?;
                let removed = client.call(removal(&tenant, name)?).await?;
                output.result(&removed, || format!("{}\n", removed.name))?;
                output.note(&format!("removed from tenant {}", harmless(&tenant)));
            }
            SecretCommand::Rekey { no_wait } => {
                let client = connect(target, output).await?;
                let Some(key) = rekey(&client, *no_wait, output).await? else { return Ok(INTERRUPTED) };
                output.result(&key, || format!("{}\n", key.key))?;
                if key.remaining.is_none() {
                    output.note(
                        "all secrets use this key; keep the old key for as long as you keep older backups",
                    );
                }
            }
        }
        Ok(0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_of_a_single_line_is_no_part_of_the_value() {
        for (given, value) in [
            ("hunter2\n", "hunter2"),
            ("hunter2\r\n", "hunter2"),
            ("hunter2", "hunter2"),
            ("-----BEGIN\nkey\n-----END\n", "-----BEGIN\nkey\n-----END\n"),
            ("a\n\n", "a\n\n"),
            ("\n", ""),
            ("", ""),
        ] {
            assert_eq!(without_line_end(given.into()), value.as_bytes(), "{given:?}");
        }
    }

    #[test]
    fn invisible_bytes_around_a_single_line_are_named_and_can_be_trimmed() {
        for (given, told) in [
            (&b"tok\r\n"[..], r#"the value ends with "\r\n","#),
            (b"tok\n\n", r#"the value ends with "\n\n","#),
            ("\u{feff}tok ".as_bytes(), r#"the value begins with "\u{feff}" and ends with " ","#),
            (b"\xff\xfet\0o\0k\0\n\0", "the value is UTF-16 text,"),
        ] {
            let note = invisible_bytes(given).unwrap();
            assert!(note.starts_with(told) && !note.contains("tok"), "{note}");
            assert_eq!(trimmed(given).as_deref(), Some("tok"));
        }
        for plain in [&b"tok"[..], b"-----BEGIN\nkey\n-----END\n", b"\x80\x81\n"] {
            assert_eq!(invisible_bytes(plain), None);
        }
    }

    #[test]
    fn value_that_is_no_text_travels_in_base64() {
        for (bytes, text) in [(&b"\xff"[..], "/w=="), (b"\xff\x00", "/wA="), (b"\xff\x00\x10", "/wAQ")] {
            assert_eq!(request(bytes.to_vec()).value_base64.unwrap(), text);
        }
        assert_eq!(request(b"hunter2".to_vec()).value.unwrap(), "hunter2");
    }

    #[test]
    fn path_names_one_secret() {
        assert_eq!(removal("acme", "tls.key").unwrap().target(), "/v1/tenants/acme/secrets/tls.key");
        for (tenant, name) in [("..", "x"), ("a", "x/y"), ("a", ".."), ("a", "")] {
            assert!(removal(tenant, name).is_err());
        }
    }
}
