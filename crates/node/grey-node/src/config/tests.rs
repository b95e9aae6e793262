//! Tests of the configuration: valid values are read, and all errors are reported at once.

use super::*;

const SERVER: &str = "[server]\nname = \"s1\"\ndata_dir = \"/d\"\nadvertise = \"s1.example.com\"\n";
const WORKER: &str = "[worker]\nname = \"w1\"\ndata_dir = \"/d\"\nservers = [\"s1.example.com\"]\n";

fn parse(text: &str) -> Configuration {
    text.parse().unwrap()
}

/// The fields with errors.
fn fields(outcome: Result<impl fmt::Debug, ConfigError>) -> Vec<String> {
    outcome.unwrap_err().0.into_iter().map(|problem| problem.field).collect()
}

#[test]
fn omitted_settings_take_defaults() {
    let server = parse(SERVER).server().unwrap();
    assert_eq!(server.listen.to_string(), "0.0.0.0:7654");
    assert_eq!(server.advertise.to_string(), "s1.example.com:7654");
    assert_eq!((server.retention, server.intake), (Retention::default(), Intake::default()));
    assert_eq!((server.join, server.metrics_listen, server.log.format), (None, None, LogFormat::Text));
    let worker = parse(WORKER).worker().unwrap();
    assert!(worker.labels.is_empty() && worker.devices.is_empty() && worker.token.is_none());
    let unnamed = parse(&SERVER.replace("name = \"s1\"\n", ""));
    assert_eq!(unnamed.server().unwrap().name, host_name());
}

#[test]
fn metrics_listen_accepts_address_or_loopback_port() {
    let with = |text: &str| parse(&format!("{SERVER}metrics_listen = \"{text}\"\n")).server();
    for (text, address) in
        [("7655", "127.0.0.1:7655"), ("10.0.0.1:7655", "10.0.0.1:7655"), ("[::1]:7655", "[::1]:7655")]
    {
        assert_eq!(with(text).unwrap().metrics_listen.unwrap().to_string(), address);
    }
    for text in ["", "0", "127.0.0.1", "127.0.0.1:0", "70000", "localhost:7655"] {
        assert_eq!(fields(with(text)), ["server.metrics_listen"], "{text}");
    }
}

#[test]
fn trace_export_needs_valid_url_and_certificate_for_https() {
    let with = |lines: &str| parse(&format!("{WORKER}[traces]\n{lines}")).worker();
    let told = |lines: &str| with(lines).unwrap().traces;
    let traces = told("endpoint = \"http://collector:4317\"").unwrap();
    assert_eq!((traces.endpoint.as_str(), traces.sampled_per_million), ("http://collector:4317", 1_000_000));
    let traces = told("endpoint = \"https://c:1\"\nca_file = \"/ca.pem\"\nratio = 0.25").unwrap();
    assert_eq!((traces.ca_file, traces.sampled_per_million), (Some(PathBuf::from("/ca.pem")), 250_000));
    assert_eq!(told("endpoint = \"http://c:1\"\nratio = 0").unwrap().sampled_per_million, 0);
    for nowhere in ["", "endpoint = \"none\"", "ratio = 0.5", "ca_file = \"/ca.pem\""] {
        assert_eq!(told(nowhere), None, "{nowhere}");
    }
    for (lines, field) in [
        ("endpoint = \"collector:4317\"", "traces.endpoint"),
        ("endpoint = \"http://c:431800/v1/traces\"", "traces.endpoint"),
        ("endpoint = \"ftp://c:1\"", "traces.endpoint"),
        ("endpoint = \"http://a:b@c:1\"", "traces.endpoint"),
        ("endpoint = \"\"", "traces.endpoint"),
        ("endpoint = \"https://c:1\"", "traces.ca_file"),
        ("ca_file = \"ca.pem\"", "traces.ca_file"),
        ("ratio = 2", "traces.ratio"),
        ("ratio = -0.1", "traces.ratio"),
        ("ratio = nan", "traces.ratio"),
        ("ratio = \"1\"", "traces.ratio"),
        ("ratios = 1.0", "traces.ratios"),
    ] {
        assert_eq!(fields(with(lines)), [field], "{lines}");
    }
}

#[test]
fn advertised_address_must_be_dialable() {
    let with = |lines: &str| parse(&format!("[server]\ndata_dir = \"/d\"\n{lines}")).server();
    for (lines, advertised) in [
        ("listen = \"10.0.0.1\"", "10.0.0.1:7654"),
        ("listen = \"[::1]:9\"", "[::1]:9"),
        ("listen = \"10.0.0.1:9\"\nadvertise = \"a:8\"", "a:8"),
        ("advertise = \"[fd00::1]\"", "[fd00::1]:7654"),
    ] {
        assert_eq!(with(lines).unwrap().advertise.to_string(), advertised, "{lines}");
    }
    for lines in ["", "listen = \"[::]:7654\"", "advertise = \"0.0.0.0:7654\"", "advertise = \"https://a\""] {
        assert_eq!(fields(with(lines)), ["server.advertise"], "{lines}");
    }
    assert_eq!(fields(with("listen = \"10.0.0.1:0\"\nadvertise = \"a\"")), ["server.listen"]);
}

#[test]
fn failure_detector_is_phi_or_heartbeat_timeout_shorter_than_lease() {
    let with = |lines: &str| parse(&format!("{SERVER}{lines}")).server();
    let heartbeat = |timeout_ms| {
        DetectorOptions::Heartbeat(HeartbeatOptions { timeout_ms, ..HeartbeatOptions::default() })
    };
    for (lines, detector) in [
        ("", DetectorOptions::default()),
        ("failure_detector = \"phi\"\nheartbeat_timeout = \"1s\"", DetectorOptions::default()),
        ("failure_detector = \"heartbeat\"", heartbeat(2_000)),
        ("failure_detector = \"heartbeat\"\nheartbeat_timeout = \"1500ms\"", heartbeat(1_500)),
    ] {
        assert_eq!(with(lines).unwrap().detector, detector, "{lines}");
    }
    assert_eq!(fields(with("failure_detector = \"ping\"")), ["server.failure_detector"]);
    for timeout in ["10ms", "4s", "2"] {
        let lines = format!("failure_detector = \"heartbeat\"\nheartbeat_timeout = \"{timeout}\"");
        assert_eq!(fields(with(&lines)), ["server.heartbeat_timeout"], "{timeout}");
    }
}

#[test]
fn spare_setting_and_replacement_time_are_read_within_bounds() {
    let with = |lines: &str| parse(&format!("{SERVER}{lines}")).server();
    let usual = with("").unwrap();
    assert_eq!((usual.is_spare, usual.replace_lost_after_ms), (false, 600_000));
    let told = with("spare = true\nreplace_lost_after = \"1h\"").unwrap();
    assert_eq!((told.is_spare, told.replace_lost_after_ms), (true, 3_600_000));
    assert_eq!(fields(with("spare = \"yes\"")), ["server.spare"]);
    for time in ["1s", "31d", "soon"] {
        assert_eq!(fields(with(&format!("replace_lost_after = \"{time}\""))), ["server.replace_lost_after"]);
    }
}

#[test]
fn configuration_errors_are_reported_together() {
    let text = "[server]\nname = \"a b\"\ndata_dir = \"here\"\nlisten = 7654\nadvertize = \"a\"\n\
                [server.join]\nservers = []\ntoken = \"a\"\ntoken_file = \"/b\"\n\
                [server.retention]\nlogs = \"30\"\nresults = 30\n\
                [server.intake]\ntasks_per_second = -1\n[log]\nformat = \"xml\"\n";
    let found = fields(parse(text).server());
    for field in [
        "server.name",
        "server.data_dir",
        "server.listen",
        "server.advertise",
        "server.advertize",
        "server.join.servers",
        "server.join.token",
        "server.retention.logs",
        "server.retention.results",
        "server.intake.tasks_per_second",
        "log.format",
    ] {
        assert!(found.iter().any(|one| one == field), "{field} is not among {found:?}");
    }
    assert_eq!(found.len(), 11, "{found:?}");
}

#[test]
fn unknown_key_error_suggests_known_keys() {
    for (text, says) in [
        (
            "[server]\ndata_dir = \"/d\"\nadvertise = \"a\"\nlissten = \"0.0.0.0:1\"\n",
            "did you mean `listen`?",
        ),
        ("[server]\ndata_dir = \"/d\"\nadvertise = \"a\"\n[serverr]\n", "did you mean `server`?"),
        ("[server]\ndata_dir = \"/d\"\nadvertise = \"a\"\ncolour = 1\n", "use one of name, data_dir"),
        (
            "[server]\ndata_dir = \"/d\"\nadvertise = \"a\"\n[server.retention]\nlog = \"1d\"\n",
            "did you mean `logs`?",
        ),
    ] {
        let error = parse(text).server().unwrap_err().to_string();
        assert!(error.contains(says), "{error}");
    }
}

#[test]
fn times_need_units_and_keep_to_their_bounds() {
    let with = |lines: &str| parse(&format!("{SERVER}[server.retention]\n{lines}")).server();
    assert_eq!(with("logs = \"7d\"").unwrap().retention.logs_ms, 7 * 86_400_000);
    assert!(with("logs = \"7\"").unwrap_err().to_string().contains("units: ms, s, m, min, h, d"));
    assert!(with("logs = \"1ms\"").unwrap_err().to_string().contains("must be from 1s"));
    assert!(with("logs = \"100d\"").unwrap_err().to_string().contains("90d"));
    let wrong = fields(with("inputs = \"1h\"\nresults = \"100d\""));
    assert_eq!(wrong, ["server.retention.inputs", "server.retention.results"]);
}

#[test]
fn intake_settings_are_read_within_bounds() {
    let with = |lines: &str| parse(&format!("{SERVER}[server.intake]\n{lines}")).server();
    let intake = with("tasks_per_second = 5\nburst_tasks = 10\nunder_way = 7").unwrap().intake;
    let expected = Intake { tasks_per_second: Some(5), burst_tasks: Some(10), proposals: Some(7) };
    assert_eq!(intake, expected);
    for lines in ["tasks_per_second = 0", "under_way = 0", "under_way = 5000", "burst_tasks = \"many\""] {
        let key = lines.split(' ').next().unwrap();
        assert_eq!(fields(with(lines)), [format!("server.intake.{key}")], "{lines}");
    }
}

#[test]
fn worker_configuration_reads_servers_labels_and_devices() {
    let text = format!(
        "{WORKER}token = \"t\"\n[worker.labels]\nzone = \"a\"\n[worker.devices]\ngpu = 2\n[log]\nformat = \"json\"\n"
    );
    let worker = parse(&text).worker().unwrap();
    assert_eq!(worker.servers[0].to_string(), "s1.example.com:7654");
    assert_eq!(worker.labels["zone"], "a");
    assert_eq!(worker.devices["gpu"], 2);
    assert_eq!(worker.log.format, LogFormat::Json);
    for (lines, field) in [
        ("[worker.devices]\ngpu = 0\n", "worker.devices.gpu"),
        ("[worker.devices]\ngpu = \"two\"\n", "worker.devices.gpu"),
        ("[worker.labels]\nzone = 1\n", "worker.labels.zone"),
        ("join = \"a\"\n", "worker.join"),
    ] {
        assert_eq!(fields(parse(&format!("{WORKER}{lines}")).worker()), [field], "{lines}");
    }
    let none = WORKER.replace("\"s1.example.com\"", "");
    assert_eq!(fields(parse(&none).worker()), ["worker.servers"]);
}

#[test]
fn worker_mounts_have_path_tenants_and_mode() {
    let text = format!(
        "{WORKER}[worker.mounts]\ndata = {{ path = \"/data\", tenants = [\"ada\"] }}\nscratch = {{ path = \"/s\", writable = true }}\n"
    );
    let mounts = parse(&text).worker().unwrap().mounts;
    let mount = |name: &str, path: &str, writable, tenants: Option<Vec<String>>| MountConfig {
        name: name.to_owned(),
        path: path.into(),
        writable,
        tenants,
    };
    let ada = Some(vec!["ada".to_owned()]);
    assert_eq!(mounts, [mount("data", "/data", false, ada), mount("scratch", "/s", true, None)]);
    for (lines, field) in [
        ("data = \"/data\"", "worker.mounts.data"),
        ("data = { path = \"data\" }", "worker.mounts.data.path"),
        ("data = { writable = true }", "worker.mounts.data.path"),
        ("data = { path = \"/\" }", "worker.mounts.data.path"),
        ("data = { path = \"/a\", tenant = \"ada\" }", "worker.mounts.data.tenant"),
        ("data = { path = \"/a\", tenants = [\"Ada\"] }", "worker.mounts.data.tenants[0]"),
        ("Data = { path = \"/a\" }", "worker.mounts.Data"),
    ] {
        assert_eq!(
            fields(parse(&format!("{WORKER}[worker.mounts]\n{lines}\n")).worker()),
            [field],
            "{lines}"
        );
    }
}

#[test]
fn log_level_accepts_levels_and_module_filters_only() {
    for level in ["info", "WARN", "off", "info,grey_node=debug", "grey_node::plane=trace, warn"] {
        let text = format!("{SERVER}[log]\nlevel = \"{level}\"\n");
        assert!(parse(&text).check().is_ok(), "{level}");
    }
    for level in ["loud", "", "info,loud", "grey_node", "info,,warn"] {
        let text = format!("{SERVER}[log]\nlevel = \"{level}\"\n");
        assert_eq!(fields(parse(&text).check()), ["log.level"], "{level}");
    }
}

#[test]
fn configuration_tables_determine_node_kinds() {
    let both = format!("{SERVER}{WORKER}");
    for (text, kinds) in [
        (SERVER, vec![NodeKind::Server]),
        (WORKER, vec![NodeKind::Worker]),
        (&both, vec![NodeKind::Server, NodeKind::Worker]),
    ] {
        assert_eq!(parse(text).check().unwrap(), kinds);
    }
    assert!(parse("[log]\n").check().unwrap_err().to_string().contains("neither"));
    // An error in a shared table is reported once.
    assert_eq!(fields(parse(&format!("{both}[log]\nlevels = \"info\"\n")).check()), ["log.levels"]);
    assert!("[server".parse::<Configuration>().is_err());
}

#[test]
fn overrides_replace_configuration_file_values() {
    let mut configuration =
        parse(&format!("{SERVER}[server.join]\nservers = [\"a\"]\ntoken_file = \"/t\"\n"));
    configuration.set(&["server", "name"], "s2");
    configuration.set(&["server", "retention", "logs"], "2d");
    configuration.unset(&["server", "join", "token_file"]);
    configuration.set(&["server", "join", "token"], "secret");
    let server = configuration.server().unwrap();
    assert_eq!((server.name.as_str(), server.retention.logs_ms), ("s2", 2 * 86_400_000));
    assert_eq!(server.join.unwrap().token, Some(TokenSource::Text("secret".to_owned())));
    let mut nothing = Configuration::default();
    nothing.set(&["worker", "data_dir"], "/d");
    nothing.set(&["worker", "servers"], vec!["a".to_owned()]);
    assert!(nothing.worker().is_ok());
}

#[test]
fn token_is_read_from_file_and_hidden_in_debug_output() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("token");
    let source = TokenSource::File(path.clone());
    assert!(source.read().is_err());
    for (content, token) in [("t0ken\n", Some("t0ken")), ("", None), ("two words", None), ("a\nb", None)] {
        std::fs::write(&path, content).unwrap();
        assert_eq!(source.read().ok().as_deref(), token, "{content:?}");
    }
    let join = Join { servers: Vec::new(), token: Some(TokenSource::Text("t0ken".to_owned())) };
    assert!(!format!("{join:?}").contains("t0ken"));
}

#[test]
fn private_addresses_for_tasks_are_read() {
    let of = |text: &str| parse(&format!("{WORKER}[worker.network]\n{text}\n")).worker();
    let allowed = of("allow = [\"10.1.0.0/16\", \"fd00::1\"]").unwrap().network_allow;
    assert_eq!(allowed.iter().map(ToString::to_string).collect::<Vec<_>>(), ["10.1.0.0/16", "fd00::1/128"]);
    let error = of("allow = [\"10.1.2.3/16\"]").unwrap_err().0;
    assert_eq!(error[0].field, "worker.network.allow[0]");
    assert!(error[0].problem.contains("write 10.1.0.0/16"), "{}", error[0].problem);
}

#[test]
fn worker_limits_are_read_and_bounded() {
    let of = |text: &str| parse(&format!("{WORKER}[worker.limits]\n{text}\n")).worker();
    let limits = of("memory = \"1GiB\"\nprocesses = 100\ncpu_millicores = 500").unwrap().default_limits;
    assert_eq!(
        (limits.memory_bytes, limits.processes, limits.cpu_millicores, limits.disk_bytes),
        (Some(1 << 30), Some(100), Some(500), None)
    );
    for (text, field) in [
        ("memory = \"1MiB\"", "worker.limits.memory"),
        ("processes = 0", "worker.limits.processes"),
        ("open_files = 3", "worker.limits.open_files"),
    ] {
        let error = of(text).unwrap_err();
        assert_eq!(error.0.iter().map(|problem| problem.field.as_str()).collect::<Vec<_>>(), [field]);
    }
}

#[test]
fn settings_that_cannot_work_are_named() {
    for host in ["31016", "10.0.0.256", "a..b"] {
        assert_eq!(
            fields(parse(&SERVER.replace("s1.example.com", host)).server()),
            ["server.advertise"],
            "{host}"
        );
    }
    let labels: String = (0..32).map(|number| format!("labels.l{number} = 'x'\n")).collect();
    for (more, field) in [
        (format!("{labels}mounts.data.path = '/data'"), "worker.labels"),
        ("devices.'a b' = 1".to_owned(), "worker.devices"),
        ("mounts.all.path = '/srv'\n[server]\ndata_dir = '/srv/grey'".to_owned(), "worker.mounts.all.path"),
    ] {
        assert_eq!(fields(parse(&format!("{WORKER}{more}")).worker()), [field]);
    }
    assert!(parse(&format!("{SERVER}metrics_listen = 7655")).server().is_ok());
    assert_eq!(fields(parse(&format!("{SERVER}metrics_listen = 7654")).server()), ["server.metrics_listen"]);
}
