//! Hashes that uv skips unless it is asked for them. Two indexes serve one version with different code, and the project
//! has the hash of the first.

use grey_proof::Digest;
use grey_testkit::RunsGrey;
use grey_testkit::author::Author;
use grey_testkit::package_index::{PackageIndex, Wheel, uv};
use grey_testkit::user::{User, assert_has};

use super::EXPORT;

const SUBMIT: &str = "grey submit job.toml --wait --results ../results";
const VERIFY: &str = "grey verify --root root.json job.bundle --task-file app/job.toml --results results";
const FILE: &str = "stats-1.0-py3-none-any.whl";

fn stats(word: &str) -> Vec<u8> {
    Wheel::new("stats", "1.0").file("stats/__init__.py", &format!("print('{word}')")).bytes()
}

struct Study {
    author: Author,
    /// The option of a requirement with the hash of the honest file.
    hash: String,
    honest_url: String,
    other_url: String,
    other: PackageIndex,
    _honest: PackageIndex,
}

impl Study {
    fn new(environment: &str) -> Option<Study> {
        uv()?;
        let honest = PackageIndex::start();
        let other = PackageIndex::start();
        let author = Author { variables: honest.variables(), ..Author::new() };
        let task = "command = ['sh', '-c', 'python -c \"import stats\" > word']\noutputs = ['word']";
        author.write(
            "job.toml",
            &format!("version = 2\n[[task]]\nname = 'a'\nenvironment = '{environment}'\n{task}"),
        );
        Some(Study {
            author,
            hash: format!("--hash=sha256:{}", Digest::of(&stats("honest"))),
            honest_url: honest.add_file("stats", FILE, stats("honest")),
            other_url: other.add_file("stats", FILE, stats("other")),
            other,
            _honest: honest,
        })
    }

    fn submit_with_other_index(&self) -> String {
        format!("export UV_DEFAULT_INDEX={}; {SUBMIT}", self.other.url())
    }

    #[track_caller]
    fn assert_verified(&self) {
        self.author.prints(&format!("{SUBMIT} >&2; cat ../results/a/word"), "honest\n");
        assert_has(&self.author.home.runs(&format!("{EXPORT}; {VERIFY}")), &["holds    packages"]);
    }

    #[track_caller]
    fn assert_unchecked(&self) {
        let verdict = self.author.home.fails(&format!("{EXPORT}; {VERIFY}"));
        assert_has(&verdict, &["GAP      packages", "no hash covers stats==1.0."]);
    }
}

#[test]
fn hash_of_a_constraint_or_a_range_stops_a_build_of_other_bytes() {
    let Some(study) = Study::new("requirements.txt") else { return };
    let Study { author, hash, .. } = &study;
    author.write("sub/constraints.txt", &format!("stats==1.0 \\\n    {hash}\nunused==1.0 {hash}\n"));
    for (requirements, settings) in [
        ("stats\n-c sub/constraints.txt".to_owned(), ""),
        (format!("stats~=1.0 {hash}"), ""),
        (format!("stats==1.0 ; sys_platform == 'linux' {hash}"), "pip.verify-hashes = false"),
    ] {
        author.write("requirements.txt", &requirements);
        author.write("uv.toml", settings);
        author.says(1, &study.submit_with_other_index(), "Hash mismatch");
        study.assert_verified();
    }
}

#[test]
fn hash_for_another_platform_or_another_origin_covers_nothing() {
    let Some(study) = Study::new("requirements.txt") else { return };
    let Study { author, hash, other_url, .. } = &study;
    let for_windows =
        format!("stats==1.0 ; sys_platform == 'win32' {hash}\nstats==1.0 ; sys_platform != 'win32'");
    author.write("requirements.txt", &for_windows);
    author.exits(0, &study.submit_with_other_index());
    study.assert_unchecked();
    author.write("requirements.txt", &format!("stats==1.0 {hash}\nstats @ {other_url}"));
    author.prints(&format!("{SUBMIT} >&2; cat ../results/a/word"), "other\n");
    study.assert_unchecked();
}

#[test]
fn pylock_needs_a_hash_that_uv_can_check() {
    let Some(study) = Study::new("pylock.toml") else { return };
    let Study { author, honest_url, other_url, .. } = &study;
    let lock = |url: &str, hashes: &str| {
        let package = format!(
            "name = 'stats'\nversion = '1.0'\nwheels = [{{ url = '{url}', hashes = {{ {hashes} }} }}]"
        );
        author.write(
            "pylock.toml",
            &format!("lock-version = '1.0'\ncreated-by = 'a'\n[[packages]]\n{package}"),
        );
    };
    let digest = Digest::of(&stats("honest"));
    lock(other_url, &format!("sha3_256 = '{digest}'"));
    author.says(1, SUBMIT, "needs a sha256");
    std::fs::write(author.home.path("other.whl"), stats("other")).unwrap();
    let md5 = author.home.runs("md5sum other.whl");
    lock(other_url, &format!("sha256 = '{digest}', md5 = '{}'", &md5[..32]));
    author.says(1, SUBMIT, "Hash mismatch");
    lock(other_url, "");
    author.exits(0, SUBMIT);
    study.assert_unchecked();
    lock(honest_url, &format!("sha256 = '{digest}'"));
    study.assert_verified();
}

#[test]
fn file_without_a_hash_in_uv_lock_is_not_covered_by_that_of_another() {
    let Some(study) = Study::new("pyproject.toml") else { return };
    let author = &study.author;
    author.write(
        "pyproject.toml",
        "[project]\nname = 'app'\nversion = '1'\nrequires-python = '>=3.9'\ndependencies = ['stats']",
    );
    author.exits(0, "uv lock");
    study.assert_verified();
    let for_windows =
        format!("{}\" }}, {{ url = \"{}", study.other_url, study.honest_url.replace("any", "win32"));
    let lock = author.home.runs("cat app/uv.lock").replace(&study.honest_url, &for_windows);
    author.write("uv.lock", &lock);
    author.prints(&format!("export UV_FROZEN=1; {SUBMIT} >&2; cat ../results/a/word"), "other\n");
    study.assert_unchecked();
}
