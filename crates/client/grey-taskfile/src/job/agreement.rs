//! The parser and the JSON Schema accept and refuse the same files.

use std::path::Path;

use boon::{Compiler, SchemaIndex, Schemas};
use grey_api::JobRequest;
use grey_document::words;
use grey_inputs::Inputs;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::file::read;
use crate::keys::schema::schema;

/// Tasks that are accepted. Each is the only one of its job.
const GOOD: [&str; 65] = [
    r#"{"command":"echo $A | sort"}"#,
    r#"{"command":["x"],"gpu":0.25,"gpu_model":"a100","gpu_memory":"40GB","preempt":true}"#,
    r#"{"command":["x"],"gpu":"2","gang":4,"resume":true,"preemptible":false}"#,
    r#"{"command":["x"],"cache":true}"#,
    r#"{"command":["x"],"cache":"always"}"#,
    r#"{"command":["x","{a}"],"each":{"grid":{"a":[1,"b"],"seed":"1..3","c":0.5}}}"#,
    r#"{"command":["x","{}"],"each":{"from":"j7/split"}}"#,
    r#"{"command":["x","{}"],"each":{"range":"1..3","placeholders":true},"inputs":{"from":"j7"}}"#,
    r#"{"command":["true"]}"#,
    r#"{"command":["sleep",10,1.5,true,""]}"#,
    r#"{"command":["x"],"name":"a","count":1000000}"#,
    r#"{"command":["x"],"name":7}"#,
    r#"{"executor":"noop"}"#,
    r#"{"executor":"noop","command":[]}"#,
    r#"{"command":["x"],"each":["a",2,{"b":[1]},null]}"#,
    r#"{"command":["x"],"each":{"items":["a"]}}"#,
    r#"{"command":["x"],"each":{"items":[],"allow_empty":true}}"#,
    r#"{"command":["x"],"each":{"files":"none*","allow_empty":true}}"#,
    r#"{"command":["x"],"each":{"files":"*.csv"}}"#,
    r#"{"command":["x"],"each":{"lines":"data.csv"}}"#,
    r#"{"command":["x"],"each":{"range":"-3..5"}}"#,
    r#"{"command":["x"],"inputs":["data.csv"]}"#,
    r#"{"command":["x"],"inputs":"data.csv"}"#,
    r#"{"command":["x"],"inputs":[{"path":"data.csv","to":"in/data.csv"}],"stdin":"data.csv"}"#,
    r#"{"command":["x"],"inputs":[{"path":".","to":""},{"path":"data.csv","to":"./in/data.csv"}]}"#,
    r#"{"command":["x"],"outputs":["*.gz","a/b.txt",".hidden","..a"]}"#,
    r#"{"command":["x"],"outputs":"*"}"#,
    r#"{"command":["x"],"env":{"A":"b","N":5,"X":true,"GREY_INDEX":"3","a-b":""}}"#,
    r#"{"command":["x"],"cpu":"500m","memory":"1.5GiB","disk":"512Mi"}"#,
    r#"{"command":["x"],"cpu":0.5,"memory":"1 GB","disk":"0B"}"#,
    r#"{"command":["x"],"cpu":2}"#,
    r#"{"command":["x"],"cpu":"0.25"}"#,
    r#"{"command":["x"],"timeout":"1h30m","stop_grace":"0s"}"#,
    r#"{"command":["x"],"timeout":"10min","stop_grace":"500ms"}"#,
    r#"{"command":["x"],"timeout":"1d 2h 3s","output_limit":"10kB"}"#,
    r#"{"command":["x"],"timeout":"0.5s"}"#,
    r#"{"command":["x"],"priority":0}"#,
    r#"{"command":["x"],"priority":255}"#,
    r#"{"command":["x"],"priority":"255"}"#,
    r#"{"command":["x"],"priority":3.0}"#,
    r#"{"command":["x"],"retries":3}"#,
    r#"{"command":["x"],"retries":{"failure":3,"infrastructure":65535}}"#,
    r#"{"command":["x"],"devices":{"gpu":1,"fpga_2":1024}}"#,
    r#"{"command":["x"],"constraints":{"labels":{"zone":"a"},"tier":"measured-tpm","sandbox":"pid-namespace"}}"#,
    r#"{"command":["x"],"constraints":{"partition":"A_1","workers":["a","b"],"avoid_workers":"b","whole_worker":true}}"#,
    r#"{"command":["x"],"constraints":{"any_labels":[{"a":"1","b":2},{"c":"3"}]}}"#,
    r#"{"command":["x"],"gang":2,"constraints":{"distinct_workers":true,"same_label":"rack","include_workers":["a"]}}"#,
    r#"{"command":["x"],"constraints":{"labels":{"rack":7}}}"#,
    r#"{"command":["x"],"each":{"range":"1..1"},"after":[]}"#,
    r#"{"command":["x"],"name":null,"timeout":null,"each":null,"env":null,"retries":null,"executor":null}"#,
    r#"{"command":["x"],"each":{"files":null,"range":"1..2"}}"#,
    r#"{"command":["x"],"count":"5"}"#,
    r#"{"command":["x"],"executor":"process"}"#,
    r#"{"command":["x"],"verify":"always"}"#,
    r#"{"command":["x"],"api_access":true}"#,
    r#"{"command":["x"],"download_cache":true}"#,
    r#"{"command":["x"],"reproducible":true}"#,
    r#"{"command":["x"],"outputs":["a"],"keep_on_cancel":true}"#,
    r#"{"command":["x"],"secrets":["DB_PASSWORD","_a"],"secret_files":["tls.key","GREY_a-b"]}"#,
    r#"{"command":["x"],"secrets":"DB_PASSWORD","secret_files":null}"#,
    r#"{"command":["x"],"mounts":"data"}"#,
    r#"{"image":"data.csv"}"#,
    r#"{"image":"data.csv","command":["x"],"executor":"process"}"#,
    r#"{"command":["x"],"trees":{"/opt/a":"data.csv","/opt/b":"."}}"#,
    r#"{"command":["x"],"mounts":["a",{"name":"b_2","path":"/mnt/..b/c","writable":true}]}"#,
];

/// Tasks that are refused, and a part of the message.
const BAD: [(&str, &str); 80] = [
    (r#"{"command":["x"],"cache":"yes"}"#, "always"),
    (r#"{"command":["x"],"each":"p.csv"}"#, "csv"),
    (r#"{"command":["x"],"each":{"seeds":[1,2]}}"#, "grid"),
    (r#"{"command":["x"],"each":{"grid":[1]}}"#, "a table of names"),
    (r#"{"command":["x"],"each":{"grid":{"a":{"b":1}}}}"#, "a list is expected"),
    (r#"{}"#, "names no program"),
    (r#"{"command":["x"],"verify":"sometimes"}"#, "always"),
    (r#"{"command":["x"],"secrets":["tls.key"]}"#, "secret_files"),
    (r#"{"command":["x"],"secrets":["GREY_A"]}"#, "GREY_"),
    (r#"{"command":["x"],"secret_files":["../key"]}"#, "name of a secret"),
    (r#"{"command":["x"],"secret_files":[""]}"#, "name of a secret"),
    (r#"{"name":"a"}"#, "names no program"),
    (r#"{"command":[]}"#, "names no program"),
    (r#"{"command":null}"#, "names no program"),
    (r#"{"command":[""]}"#, "empty"),
    (r#"{"command":" "}"#, "a line of shell"),
    (r#"{"command":true}"#, "a line of shell"),
    (r#"{"command":["x",["y"]]}"#, "a text is expected, not a list"),
    (r#"{"command":["x",{"y":1}]}"#, "a text is expected, not a table"),
    (r#"{"command":["x\u0000"]}"#, "NUL"),
    (r#"{"command":["x"],"comand":["x"]}"#, "did you mean `command`?"),
    (r#"{"run":"make"}"#, "`command` has the program"),
    (r#"{"command":["x"],"gpus":2}"#, "gpu"),
    (r#"{"command":["x"],"container":"ubuntu"}"#, "docker save"),
    (r#"{"image":null}"#, "names no program"),
    (r#"{"command":["x"],"trees":{"opt":"data.csv"}}"#, "absolute path"),
    (r#"{"command":["x"],"parallel":3}"#, "outside of `task`"),
    (r#"{"command":["x"],"count":0}"#, "from 1 to 1000000"),
    (r#"{"command":["x"],"count":1000001}"#, "from 1 to 1000000"),
    (r#"{"command":["x"],"count":1.5}"#, "a whole number"),
    (r#"{"command":["x"],"count":-1}"#, "a whole number"),
    (r#"{"command":["x"],"count":"many"}"#, "a whole number"),
    (r#"{"command":["x"],"count":3,"each":["a"]}"#, "exclude one another"),
    (r#"{"command":["x"],"each":[]}"#, "allow_empty"),
    (r#"{"command":["x"],"each":{}}"#, "exactly one of"),
    (r#"{"command":["x"],"each":{"items":[]}}"#, "allow_empty"),
    (r#"{"command":["x"],"each":{"items":"a"}}"#, "[\"a\"]"),
    (r#"{"command":["x"],"each":{"items":["a"],"range":"1..2"}}"#, "exactly one of"),
    (r#"{"command":["x"],"each":"1..3"}"#, "range"),
    (r#"{"command":["x"],"each":"*.csv"}"#, "files"),
    (r#"{"command":["x"],"each":{"range":"1-5"}}"#, "1..100"),
    (r#"{"command":["x"],"each":{"range":"1..b"}}"#, "1..100"),
    (r#"{"command":["x"],"each":{"items":["a"],"allow_empty":"yes"}}"#, "true or false"),
    (r#"{"command":["x"],"inputs":[{}]}"#, "exactly one of"),
    (r#"{"command":["x"],"inputs":[{"path":"data.csv","from":"a"}]}"#, "exactly one of"),
    (r#"{"command":["x"],"inputs":[{"path":"data.csv","to":"../x"}]}"#, "relative path"),
    (r#"{"command":["x"],"inputs":[{"path":"data.csv","to":"/x"}]}"#, "relative path"),
    (r#"{"command":["x"],"inputs":[null]}"#, "nothing"),
    (r#"{"command":["x"],"outputs":["./a"]}"#, "relative path"),
    (r#"{"command":["x"],"outputs":["dist/"]}"#, "relative path"),
    (r#"{"command":["x"],"outputs":[""]}"#, "relative path"),
    (r#"{"command":["x"],"env":["A=b"]}"#, "A"),
    (r#"{"command":["x"],"env":{"":"b"}}"#, "a variable's name"),
    (r#"{"command":["x"],"env":{"A=B":"b"}}"#, "a variable's name"),
    (r#"{"command":["x"],"env":{"GREY_TASK":"b"}}"#, "GREY_"),
    (r#"{"command":["x"],"env":{"A":["b"]}}"#, "a text is expected"),
    (r#"{"command":["x"],"env":{"A":null}}"#, "stands for no value"),
    (r#"{"command":["x"],"cpu":"half"}"#, "500m"),
    (r#"{"command":["x"],"cpu":-1}"#, "500m"),
    (r#"{"command":["x"],"cpu":[2]}"#, "500m"),
    (r#"{"command":["x"],"memory":"64"}"#, "64MiB"),
    (r#"{"command":["x"],"memory":64}"#, "64MiB"),
    (r#"{"command":["x"],"memory":"64G"}"#, "units: B, KiB"),
    (r#"{"command":["x"],"memory":"1,5GiB"}"#, "needs a number and a unit"),
    (r#"{"command":["x"],"disk":"0.3B"}"#, "256MiB"),
    (r#"{"command":["x"],"timeout":"10"}"#, "such as 30s"),
    (r#"{"command":["x"],"timeout":10}"#, "such as 30s"),
    (r#"{"command":["x"],"timeout":"0s"}"#, "at least 1ms"),
    (r#"{"command":["x"],"timeout":"1m30m"}"#, "each unit may come only once"),
    (r#"{"command":["x"],"timeout":""}"#, "10m"),
    (r#"{"command":["x"],"priority":256}"#, "from 0 to 255"),
    (r#"{"command":["x"],"priority":"high"}"#, "from 0 to 255"),
    (r#"{"command":["x"],"retries":{"failures":3}}"#, "did you mean `failure`?"),
    (r#"{"command":["x"],"devices":{"GPU":1}}"#, "a-z"),
    (r#"{"command":["x"],"executor":"Noop"}"#, "noop"),
    (r#"{"command":["x"],"constraints":{"tier":"best"}}"#, "measured-tpm"),
    (r#"{"command":["x"],"mounts":["/data"]}"#, "a-z"),
    (r#"{"command":["x"],"mounts":[{"path":"/data"}]}"#, "`name` is missing"),
    (r#"{"command":["x"],"mounts":[{"name":"a","path":"/usr/x"}]}"#, "outside of system directories"),
    (r#"{"command":["x"],"mounts":[{"name":"a","path":"/a/../x"}]}"#, "outside of system directories"),
];

/// Jobs with keys around their tasks.
const GOOD_JOBS: [&str; 11] = [
    r#"{"version":1,"after":["j12","j13"],"after_any":"j1","schedule":"@daily","task":{"command":["x"]}}"#,
    r#"{"version":1,"schedule":{"cron":"0 3 * * *","zone":"UTC","overlap":"skip","missed":"all"},"task":{"command":["x"]}}"#,
    r#"{"version":1,"notify":"https://ci.example/hook","notify_secret":"HOOK","task":[{"command":["x"]}]}"#,
    r#"{"version":1,"task":{"command":["x"]}}"#,
    r#"{"version":1,"x-base":{"env":{"A":"b"}},"task":[{"command":["x"]}]}"#,
    r#"{"version":1,"name":"j","tenant":"t","labels":{"a":"b"},"parallel":1,"max_failures":0,"task":[{"command":["x"]}]}"#,
    r#"{"version":1,"defaults":{"executor":"noop","cpu":1},"task":[{}]}"#,
    r#"{"version":1,"defaults":null,"task":[{"command":["x"]}]}"#,
    r#"{"version":1,"defaults":{"image":"data.csv"},"task":[{}]}"#,
    r#"{"version":"1","task":[{"command":["x"]}]}"#,
    r#"{"version":1,"task":[{"name":"a","command":["x"]},{"after":"a","inputs":{"from":"a"},"command":["y"]}]}"#,
];

const BAD_JOBS: [(&str, &str); 18] = [
    (r#"{"version":1,"after":["build"],"task":{"command":["x"]}}"#, "j12"),
    (r#"{"version":1,"after":"j012","task":{"command":["x"]}}"#, "j12"),
    (r#"{"version":1,"schedule":{"zone":"UTC"},"task":{"command":["x"]}}"#, "`cron` is missing"),
    (r#"{"version":1,"schedule":{"cron":"@daily","missed":"some"},"task":{"command":["x"]}}"#, "once"),
    (r#"{"version":1,"notify":"ci.example/hook","task":[{"command":["x"]}]}"#, "https://"),
    (r#"{"version":1,"notify":"https://a b","task":[{"command":["x"]}]}"#, "no spaces"),
    (r#"{"task":[{"command":["x"]}]}"#, "`version` is missing"),
    (r#"{"version":3,"task":[{"command":["x"]}]}"#, "it is 3"),
    (r#"{"version":1}"#, "`task` is missing"),
    (r#"{"version":1,"task":[]}"#, "empty"),
    (r#"{"version":1,"task":[null]}"#, "not nothing"),
    (r#"{"version":1,"task":["true"]}"#, "not a text"),
    (r#"{"version":1,"parallel":0,"task":[{"command":["x"]}]}"#, "from 1"),
    (r#"{"version":1,"labels":{"":"b"},"task":[{"command":["x"]}]}"#, "1 to 128 bytes"),
    (r#"{"version":1,"tasks":[],"task":[{"command":["x"]}]}"#, "did you mean `task`?"),
    (r#"{"version":1,"defaults":{"executor":"noop"},"task":[{"executor":"process"}]}"#, "names no program"),
    (r#"{"version":1,"defaults":{"command":["x"]},"task":[{"command":["x"]}]}"#, "unknown"),
    (r#"{"version":1,"memory":"1GiB","task":[{"command":["x"]}]}"#, "`defaults`"),
];

struct Checker {
    schemas: Schemas,
    index: SchemaIndex,
    directory: tempfile::TempDir,
}

impl Checker {
    fn new() -> Checker {
        let (mut schemas, mut compiler) = (Schemas::new(), Compiler::new());
        compiler.add_resource("https://grey.test/task-file.json", schema()).unwrap();
        let index = compiler.compile("https://grey.test/task-file.json", &mut schemas).unwrap();
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("data.csv"), "1\n").unwrap();
        Checker { schemas, index, directory }
    }

    /// The schema's verdict and those of the parser for every format that can express the job.
    fn verdicts(&self, job: &Json) -> (Result<(), String>, Vec<Result<JobRequest, String>>) {
        let by_schema = self.schemas.validate(job, self.index).map_err(|error| format!("{error:#}"));
        let mut texts = vec![
            ("job.json", serde_json::to_string_pretty(job).unwrap()),
            ("job.yaml", serde_saphyr::to_string(job).unwrap()),
        ];
        // TOML has no null.
        texts.extend(toml::to_string(job).ok().map(|text| ("job.toml", text)));
        let read = |(name, text): (&str, String)| {
            let path: &Path = &self.directory.path().join(name);
            std::fs::write(path, &text).unwrap();
            read(path, Inputs::default()).map(|prepared| prepared.request).map_err(|error| error.message)
        };
        (by_schema, texts.into_iter().map(read).collect())
    }

    /// How the verdicts on a job differ from the expected one. `said` is a part of the expected message.
    fn differences(&self, job: &Json, said: Option<&str>) -> Vec<String> {
        let (by_schema, by_parser) = self.verdicts(job);
        let is_expected = |found: &Result<JobRequest, String>| match (found, said) {
            (Ok(_), None) => true,
            (Err(message), Some(said)) => message.contains(said) && message.contains("line "),
            _ => false,
        };
        let wrong = by_parser.into_iter().filter(|found| !is_expected(found));
        let mut found: Vec<String> = wrong.map(|found| format!("{job}: parser: {found:?}")).collect();
        if by_schema.is_ok() != said.is_none() {
            found.push(format!("{job}: schema: {by_schema:?}"));
        }
        found
    }
}

fn job(task: &str) -> Json {
    json!({ "version": 1, "task": [serde_json::from_str::<Json>(task).unwrap()] })
}

#[test]
fn schema_and_parser_accept_same_files() {
    let checker = Checker::new();
    let jobs = GOOD.iter().map(|task| job(task));
    let jobs = jobs.chain(GOOD_JOBS.iter().map(|job| serde_json::from_str(job).unwrap()));
    let differences: Vec<String> = jobs.flat_map(|job| checker.differences(&job, None)).collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn schema_and_parser_refuse_same_files() {
    let checker = Checker::new();
    let jobs = BAD.iter().map(|(task, said)| (job(task), *said));
    let jobs = jobs.chain(BAD_JOBS.iter().map(|(job, said)| (serde_json::from_str(job).unwrap(), *said)));
    let differences: Vec<String> =
        jobs.flat_map(|(job, said)| checker.differences(&job, Some(said))).collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn schema_and_parser_agree_on_every_limit_of_numbers() {
    let checker = Checker::new();
    for (key, most) in [("priority", 255u64), ("count", 1_000_000), ("retries", 65_535)] {
        for number in [0, 1, 9, 10, 99, 100, 199, 254, most - 1, most, most + 1, most * 10] {
            for value in [json!(number), json!(number.to_string())] {
                let job = json!({ "version": 1, "task": [{ "command": ["x"], key: value }] });
                let (by_schema, by_parser) = checker.verdicts(&job);
                assert!(
                    by_parser.iter().all(|found| found.is_ok() == by_schema.is_ok()),
                    "{job}: {by_parser:?}"
                );
            }
        }
    }
}

/// The cases of one kind of amount in `units.json`, which Python's tests read too.
#[derive(Deserialize)]
struct Amounts {
    option: String,
    /// The member of a task in the API that the option sets.
    member: String,
    accepted: Vec<(Json, u64)>,
    refused: Vec<Json>,
    /// Plain numbers, to which Python gives a unit. In a task file, the meant one is unclear.
    only_in_python: Vec<(Json, u64)>,
}

fn shared_cases() -> Vec<Amounts> {
    serde_json::from_str(include_str!("../../tests/units.json")).unwrap()
}

#[test]
fn schema_and_parser_read_amounts_as_the_cases_shared_with_python_say() {
    let checker = Checker::new();
    for Amounts { option, member, accepted, refused, only_in_python } in shared_cases() {
        let cases = (accepted.into_iter().map(|(written, value)| (written, Some(value))))
            .chain(refused.into_iter().map(|written| (written, None)))
            .chain(only_in_python.into_iter().map(|(written, _)| (written, None)));
        for (written, expected) in cases {
            let job = json!({ "version": 1, "task": [{ "command": ["x"], &option: written }] });
            let (by_schema, by_parser) = checker.verdicts(&job);
            assert_eq!(by_schema.is_ok(), expected.is_some(), "{job}: {by_schema:?}");
            for read in by_parser {
                let value = read.as_ref().ok().map(|request| json!(request.tasks[0])[&member].clone());
                assert_eq!(value, expected.map(Json::from), "{job}: {read:?}");
            }
        }
    }
}

#[test]
fn cases_shared_with_python_have_every_unit() {
    let cases = shared_cases();
    for (option, refusal) in [("memory", words::size_bytes("?")), ("timeout", words::duration_ms("?"))] {
        let accepted = &cases.iter().find(|amounts| amounts.option == option).unwrap().accepted;
        for unit in refusal.unwrap_err().split_once("units: ").unwrap().1.split(", ") {
            let case = format!("2{unit}");
            assert!(accepted.iter().any(|(written, _)| *written == case), "add `{case}` to units.json");
        }
    }
}
