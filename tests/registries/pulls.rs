//! Pulls from a real registry, through a proxy that counts requests and misbehaves.

use grey_proof::Digest;
use grey_testkit::RunsGrey;
use grey_testkit::registry::TestRegistry;
use grey_testkit::user::assert_has;
use grey_testkit::{Home, Ran};
use serde_json::json;

use super::proxy::Fault::{Close, Cut, CutAndExpire, Damage, Range, Status, WithoutDigest};
use super::proxy::{Fault, Proxy};

const BUSY: Fault = Status("503 Busy\r\nretry-after: 0");
const LIMITED: Fault = Status("429 Limited\r\nretry-after: 0");
const MISSING: Fault = Status("404 Missing");
const LOOKUP: &str = "HEAD /v2/team/app/manifests/1";

struct Site {
    registry: TestRegistry,
    proxy: Proxy,
    home: Home,
}

impl Site {
    fn start() -> Option<Site> {
        let registry = TestRegistry::start()?;
        Some(Site { proxy: Proxy::before(&registry), registry, home: Home::new() })
    }

    /// Moves the tag `1`, and returns its digest.
    fn push(&self, layers: &[&[u8]]) -> String {
        self.registry.push("team/app", "1", &json!({}), layers)["digest"].as_str().unwrap().to_owned()
    }

    /// The cluster checks the digest of each layer that it gets.
    fn upload(&self, reference: &str) -> Ran {
        self.home.grey(&["image", "upload", &format!("{}/team/app{reference}", self.proxy.host)])
    }

    fn pulls(&self, reference: &str) -> (Ran, Vec<String>) {
        let ran = self.upload(reference);
        assert_eq!(ran.status, 0, "{ran:?}");
        (ran, self.proxy.requests())
    }

    fn fails(&self, request: &str, faults: &[Fault], message: &str) {
        self.proxy.plan(request, faults);
        let ran = self.upload(":1");
        assert!(ran.status != 0 && ran.errors.contains(message), "{faults:?}: {ran:?}");
        self.proxy.requests();
    }
}

#[test]
fn known_image_costs_no_pull_and_a_moved_tag_never_gives_the_old_one() {
    let Some(site) = Site::start() else { return };
    let pinned = format!("@{}", site.push(&[b"first"]));
    let (first, requests) = site.pulls(":1");
    assert_eq!(requests.len(), 5, "tag, index, manifest, configuration and layer: {requests:?}");
    assert_eq!(site.pulls(":1").1, [LOOKUP]);
    // Each damaged document is fetched once more.
    for file in std::fs::read_dir(site.home.path(".cache/grey/manifests")).unwrap() {
        std::fs::write(file.unwrap().path(), "{}").unwrap();
    }
    for expected in [3, 0] {
        let (again, requests) = site.pulls(&pinned);
        assert_eq!((&again.text, requests.len()), (&first.text, expected));
    }
    for faults in [&[][..], &[WithoutDigest], &[Status("405 No HEAD")]] {
        let digest = site.push(&[format!("{faults:?}").as_bytes()]);
        site.proxy.plan(LOOKUP, faults);
        assert_has(&site.pulls(":1").0.errors, &[&format!("app:1 is {digest}")]);
    }
    // Everything is in the cache, but only the registry knows the tag.
    site.fails(LOOKUP, &[BUSY; 7], "status 503 Service Unavailable, even after 6 retries");
    site.fails(LOOKUP, &[Status("429 Limited\r\nretry-after: 21600")], "asks to wait 21600 s");
    site.fails("manifests/1", &[MISSING; 2], "no such image");
}

#[test]
fn pull_outlasts_failures_and_names_those_that_stay() {
    let Some(site) = Site::start() else { return };
    site.push(&[b"layer"]);
    site.fails("/token", &[BUSY; 7], "token service answers with status 503");
    site.fails("/token", &[LIMITED; 7], "token service limits the number of pulls");
    site.fails("/token", &[MISSING], "token service answers with status 404");
    site.fails("/token", &[Status("401 No")], "log in with `docker login");
    site.fails("manifests/sha256", &[Damage], "the wrong data for sha256:");
    site.proxy.plan("/token", &[Close, BUSY, LIMITED]);
    site.proxy.plan(LOOKUP, &[BUSY]);
    site.proxy.plan("manifests/sha256", &[Close, Cut(10), LIMITED]);
    site.proxy.plan("blobs/", &[Status("502 Bad Gateway")]);
    site.pulls(":1");
    site.push(&[b"other"]);
    site.fails(&Digest::of(b"other").to_string(), &[Damage; 3], "the wrong data for the layer");
}

#[test]
fn layer_continues_where_it_broke_off() {
    const STEP: usize = 70_000;
    let Some(site) = Site::start() else { return };
    // The faults of a layer, and the step at which each of its requests begins.
    let cases: [(&[Fault], &[usize]); 8] = [
        (&[Cut(STEP); 8], &[0, 1, 2, 3, 4, 5, 6, 7, 8]),
        (&[Close, Cut(STEP), BUSY], &[0, 0, 1, 1]),
        (&[CutAndExpire(STEP); 2], &[0, 1, 2]),
        (&[Cut(STEP), Status("403 Expired")], &[0, 1, 1]),
        (&[Cut(STEP), Range(None)], &[0, 1]),
        (&[Cut(STEP), Range(Some(7))], &[0, 1, 0]),
        (&[Cut(STEP), Status("416 No Range")], &[0, 1, 0]),
        (&[Cut(STEP), Damage], &[0, 1, 0]),
    ];
    let layers: Vec<String> = (0..cases.len()).map(|case| format!("layer {case}, ").repeat(STEP)).collect();
    let digests: Vec<String> = layers.iter().map(|layer| Digest::of(layer.as_bytes()).to_string()).collect();
    site.push(&layers.iter().map(String::as_bytes).collect::<Vec<_>>());
    digests.iter().zip(cases).for_each(|(digest, (faults, _))| site.proxy.plan(digest, faults));
    let (_, requests) = site.pulls(":1");
    for (digest, (faults, steps)) in digests.iter().zip(cases) {
        let ranges: Vec<&str> = requests.iter().filter_map(|line| Some(line.split_once(digest)?.1)).collect();
        let range =
            |step: &usize| if *step == 0 { String::new() } else { format!(" bytes={}-", step * STEP) };
        assert_eq!(ranges, steps.iter().map(range).collect::<Vec<_>>(), "{faults:?}");
    }
}

#[test]
fn fallback_is_asked_only_if_the_mirror_lacks_the_image() {
    let Some(site) = Site::start() else { return };
    let (mirror, fallback) = (&site.proxy, Proxy::before(&site.registry));
    let upload = |request: &str, faults: &[Fault], second: &str| {
        mirror.plan(request, faults);
        let mut command = site.home.command(&["image", "upload", "team/app:1"]);
        command.env("GREY_REGISTRY_MIRROR", &mirror.host).env("GREY_REGISTRY_FALLBACK", second);
        let ran = Ran::of(command.output().unwrap());
        mirror.requests();
        assert_eq!(ran.errors.contains("set GREY_REGISTRY_FALLBACK=docker.io"), second.is_empty(), "{ran:?}");
        let is_said = ran.errors.contains(&format!("lacks docker.io/team/app:1; asking {second}"));
        (ran.status == 0, is_said, fallback.requests().len())
    };
    site.push(&[b"first"]);
    assert_eq!(upload("manifests/1", &[MISSING; 2], ""), (false, false, 0));
    assert_eq!(upload("/token", &[Status("403 No")], &fallback.host), (false, false, 0));
    assert_eq!(upload("manifests/1", &[MISSING; 2], &fallback.host), (true, true, 5));
    site.push(&[b"second"]);
    assert_eq!(upload(&Digest::of(b"second").to_string(), &[MISSING], &fallback.host), (true, true, 1));
}
