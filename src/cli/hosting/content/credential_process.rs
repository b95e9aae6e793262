//! Runs the `credential_process` of a profile. Its errors go to the server's log, and its output into no message.

use std::io::Read;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_node::blobs::BucketKeys;
use jiff::Timestamp;
use object_store::aws::AwsCredential;
use rustix::process::{Pid, Signal, kill_process_group};
use serde::Deserialize;

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_OUTPUT_BYTES: u64 = 64 << 10;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Printed {
    version: u32,
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
    expiration: Option<String>,
}

fn output(command: &str, timeout: Duration) -> Result<Vec<u8>, String> {
    let failed = |error: std::io::Error| format!("cannot be run: {error}");
    let (reader, writer) = std::io::pipe().map_err(failed)?;
    let read = move || {
        let mut output = Vec::new();
        reader.take(MAX_OUTPUT_BYTES).read_to_end(&mut output).map(|_| output)
    };
    let (reading, begun) = (std::thread::Builder::new().spawn(read).map_err(failed)?, Instant::now());
    let child = Command::new("/bin/sh")
        .args(["-c", command])
        .stdin(Stdio::null())
        .stdout(writer)
        .process_group(0)
        .spawn();
    let mut child = child.map_err(failed)?;
    while begun.elapsed() < timeout {
        // A child that is not reaped yet keeps the id of its group from being used again.
        if reading.is_finished()
            && let Some(status) = child.try_wait().map_err(failed)?
        {
            let output = reading.join().ok().filter(|_| status.success());
            return output
                .ok_or_else(|| format!("failed ({status}); the server's log has its messages"))?
                .map_err(failed);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
    drop(child.wait());
    Err(format!("did not finish within {} s", timeout.as_secs()))
}

fn keys(output: &[u8], now: Timestamp) -> Result<BucketKeys, String> {
    let printed = serde_json::from_slice::<Printed>(output).ok().filter(|printed| printed.version == 1);
    let printed = printed.ok_or("must print JSON with `Version` 1, `AccessKeyId` and `SecretAccessKey`")?;
    let time_left = |text: String| {
        let end: Timestamp = text.parse().map_err(|_| "must print `Expiration` like 2030-01-31T12:00:00Z")?;
        Duration::try_from(end.duration_since(now)).map_err(|_| format!("printed keys that expired at {end}"))
    };
    let [token, expiration] =
        [printed.session_token, printed.expiration].map(|text| text.filter(|text| !text.is_empty()));
    let credential =
        AwsCredential { key_id: printed.access_key_id, secret_key: printed.secret_access_key, token };
    Ok(BucketKeys { credential: Arc::new(credential), lifetime: expiration.map(time_left).transpose()? })
}

pub(super) fn run(command: &str) -> Result<BucketKeys, String> {
    let keys = output(command, TIMEOUT).and_then(|output| keys(&output, Timestamp::now()));
    keys.map_err(|reason| format!("the profile's `credential_process` {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_that_fails_hangs_or_prints_no_valid_keys_is_named_without_its_output() {
        assert!(output("sleep 600", POLL_INTERVAL).unwrap_err().contains("did not finish"));
        let printing = |rest| format!(r#"echo '{{"AccessKeyId":"a","SecretAccessKey":"hidden",{rest}}}'"#);
        for (command, reason) in [
            ("echo hidden; exit 3".to_owned(), "exit status: 3"),
            ("yes hidden".to_owned(), "failed"),
            (printing(r#""Version":2"#), "`Version` 1"),
            (printing(r#""Version":1,"Expiration":"hidden""#), "`Expiration`"),
            (
                printing(r#""Version":1,"Expiration":"2001-01-01T01:00:00+01:00""#),
                "expired at 2001-01-01T00:00:00Z",
            ),
        ] {
            let error = run(&command).err().unwrap();
            assert!(error.contains(reason) && !error.contains("hidden"), "{error}");
        }
        assert_eq!(run(&printing(r#""Version":1"#)).unwrap().lifetime, None);
    }
}
