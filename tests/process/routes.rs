//! Every route with every role: generated from the table of endpoints, so that a new route cannot be forgotten.

use std::io::Read;

use grey_api::{ENDPOINTS, Endpoint, Right, Role, Subject};

use super::tenants::Site;

/// The most bytes of an answer that are read.
const MAX_BYTES: u64 = 4_096;

/// A path of an endpoint that names these objects.
fn path(endpoint: &Endpoint, job: &str, task: &str) -> String {
    let id = match endpoint.subject() {
        Subject::Job => job,
        Subject::Task => task,
        Subject::Nothing => "ffffffffffff",
    };
    endpoint.path.replace("{id}", id).replace("{name}", "nobody").replace("{number}", "0")
}

/// The status and the body of an answer. Streams and large bodies are cut off.
fn answered(site: &Site, token: &str, endpoint: &Endpoint, path: &str) -> (u16, String) {
    let request = format!("{} {path}", endpoint.method.to_uppercase());
    let rest = "Content-Type: application/json\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}";
    let mut bytes = Vec::new();
    // A server may close the connection before it has read the body.
    let _ = site.begun(token, &request, rest).take(MAX_BYTES).read_to_end(&mut bytes);
    let text = String::from_utf8_lossy(&bytes);
    let status = text.split(' ').nth(1).and_then(|status| status.parse().ok());
    let status = status.unwrap_or_else(|| panic!("{request}: {text}"));
    let body = text.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    (status, body.to_owned())
}

/// Whether the answer is a stream that stays open.
fn is_stream(endpoint: &Endpoint) -> bool {
    endpoint.response == "text/event-stream"
}

#[test]
fn route_answers_exactly_roles_with_its_right() {
    let site = Site::new();
    let tokens: Vec<(Role, String)> = Role::ALL
        .into_iter()
        .map(|role| (role, site.token(role.name(), role.name(), role.is_of_a_tenant().then_some("red"))))
        .collect();
    for endpoint in ENDPOINTS {
        let path = path(endpoint, "j77", "t77");
        let (nobody, _) = answered(&site, "unknown", endpoint, &path);
        assert_eq!(nobody == 401, endpoint.needs != Right::None, "{} {path}: {nobody}", endpoint.method);
        for (role, token) in &tokens {
            if role.may(endpoint.needs) && is_stream(endpoint) {
                continue;
            }
            let (status, body) = answered(&site, token, endpoint, &path);
            let place = format!("{role}: {} {path}: {status} {body}", endpoint.method);
            assert_eq!(status != 403 && status != 401, role.may(endpoint.needs), "{place}");
        }
    }
    site.end();
}

#[test]
fn foreign_object_is_answered_like_missing_one_on_every_route() {
    let site = Site::new();
    // Red's job is j1 with t1, blue's j2 with t2.
    let token = site.token("red-admin", "tenant-admin", Some("red"));
    let mut checked = 0;
    for endpoint in ENDPOINTS.iter().filter(|endpoint| endpoint.subject() != Subject::Nothing) {
        let told = |job: &str, task: &str| {
            let (status, body) = answered(&site, &token, endpoint, &path(endpoint, job, task));
            (status, body.replace(job, "JOB").replace(task, "TASK"))
        };
        let (foreign, missing) = (told("j2", "t2"), told("j7", "t7"));
        assert_eq!(foreign, missing, "{} {}", endpoint.method, endpoint.path);
        assert_eq!(foreign.0, 404, "{} {}: {}", endpoint.method, endpoint.path, foreign.1);
        checked += 1;
    }
    assert!(checked > 10, "{checked}");
    site.end();
}
