//! The kinds of variables in a shell: those that change results, those that describe a machine, and credentials.
//!
//! In each table, a word that ends with `*` is a prefix.

/// Settings that change what standard programs and common libraries compute, whether or not a project names them.
const SETTINGS: &str = "LANG LANGUAGE LC_* TZ SOURCE_DATE_EPOCH POSIXLY_CORRECT \
    CC CXX FC AR CFLAGS CXXFLAGS CPPFLAGS FFLAGS LDFLAGS LDLIBS MAKEFLAGS CMAKE_BUILD_TYPE RUSTFLAGS GOFLAGS CGO_* \
    GOOS GOARCH CMAKE_GENERATOR DJANGO_SETTINGS_MODULE RAILS_ENV \
    PYTHONPATH PYTHONHASHSEED PYTHONOPTIMIZE PYTHONWARNINGS PYTHONUTF8 PYTHONIOENCODING PYTEST_ADDOPTS \
    NODE_ENV NODE_OPTIONS JAVA_TOOL_OPTIONS MPLBACKEND \
    OMP_* MKL_* OPENBLAS_* BLIS_* NUMEXPR_* NUMBA_* NPY_* POLARS_* CUBLAS_* CUDNN_* CUDA_LAUNCH_BLOCKING NCCL_* \
    TORCH_* PYTORCH_* TF_* XLA_* JAX_* KERAS_* TOKENIZERS_* TRANSFORMERS_* HYDRA_* WANDB_* MLFLOW_*";

/// Terraform shares its prefix with TensorFlow, and its variables often have passwords.
const OF_TERRAFORM: &str = "TF_VAR_* TF_TOKEN_* TF_CLI_* TF_CLOUD_* TF_HTTP_* TF_LOG* TF_PLUGIN_* TF_REGISTRY_* \
    TF_DATA_DIR TF_ENCRYPTION TF_INPUT TF_IN_AUTOMATION TF_WORKSPACE";

/// The places of a machine's programs, caches and network. They hold only on that machine.
const PLACES: &str = "PATH HOME LD_LIBRARY_PATH LIBRARY_PATH CPATH PKG_CONFIG_PATH CMAKE_PREFIX_PATH MANPATH INFOPATH \
    CARGO_HOME RUSTUP_HOME RUSTUP_TOOLCHAIN PYENV_* NVM_* ASDF_* MISE_* GOROOT GOPATH GOPROXY JAVA_HOME CUDA_HOME CUDA_PATH \
    R_HOME R_LIBS* GEM_HOME GEM_PATH PERL5LIB NODE_PATH JULIA_DEPOT_PATH HOMEBREW_* \
    XDG_CACHE_HOME XDG_CONFIG_HOME XDG_DATA_HOME XDG_STATE_HOME HF_HOME TORCH_HOME KERAS_HOME TRANSFORMERS_CACHE \
    HTTP_PROXY HTTPS_PROXY ALL_PROXY NO_PROXY http_proxy https_proxy all_proxy no_proxy \
    SSL_CERT_* REQUESTS_CA_BUNDLE CURL_CA_BUNDLE NODE_EXTRA_CA_CERTS CARGO_HTTP_CAINFO PIP_CERT USER LOGNAME";

/// An activated environment of Python. It is a place too, but a task's own environment replaces it.
const ACTIVATION: &str = "VIRTUAL_ENV CONDA_*";

/// Variables that describe a machine, a session or a run of CI, and that mean nothing in a task.
const OF_SESSION: &str = "_ _CE_* __* PWD OLDPWD SHLVL SHELL TMPDIR TMP TEMP HOSTNAME HOST HOSTTYPE OSTYPE MACHTYPE NAME MAIL \
    TERM TERM_* TERMINFO* COLORTERM COLUMNS LINES PS1 PS2 PS4 PROMPT* HIST* LS_COLORS LSCOLORS CLICOLOR* NO_COLOR FORCE_COLOR \
    LESS* PAGER EDITOR VISUAL BROWSER LC_TERMINAL* BASH_* ZSH* TMUX* STY WINDOW* DISPLAY WAYLAND_* XAUTHORITY XDG_* DBUS_* \
    DESKTOP_* GNOME_* KDE_* GTK_* QT_IM_MODULE SESSION_MANAGER SSH_* GPG_* SUDO_* MOTD_* DEBIAN_FRONTEND INVOCATION_ID \
    JOURNAL_STREAM SYSTEMD_* VSCODE_* ITERM_* XPC_* WSL* LD_PRELOAD DYLD_* VIRTUAL_ENV_* PYTHONHOME PYTHONUNBUFFERED \
    PIP_* UV_* GIT_* DOCKER_* KUBERNETES_* LMOD_* MODULE* LOADEDMODULES SLURM_* PBS_* \
    CI CI_* GITHUB_* GITLAB_* RUNNER_* ACTIONS_* JENKINS_* BUILDKITE* CIRCLE* TRAVIS* TF_BUILD \
    OS Path PATHEXT COMSPEC ComSpec USERNAME USERPROFILE USERDOMAIN* APPDATA LOCALAPPDATA HOMEDRIVE HOMEPATH COMPUTERNAME \
    SYSTEMROOT SystemRoot SystemDrive windir Program* PROCESSOR_* NUMBER_OF_PROCESSORS";

/// The same on Windows alone, in capitals. Its names have no fixed letter case, and Python passes them on in capitals.
const OF_WINDOWS: &str = "ALLUSERSPROFILE COMMONPROGRAM* LOGONSERVER MSYS* ONEDRIVE* PROGRAMDATA PROGRAMFILES* PROGRAMW6432 \
    PSMODULEPATH PUBLIC SESSIONNAME SYSTEMDRIVE WINDIR WT_*";

/// The variables by which a worker tells a task its devices.
const ASSIGNED: &str = "GREY_* CUDA_VISIBLE_DEVICES CUDA_DEVICE_ORDER NVIDIA_VISIBLE_DEVICES ROCR_VISIBLE_DEVICES \
    HIP_VISIBLE_DEVICES";
/// The same for a task that names its CPUs.
const ASSIGNED_BY_CPU: &str = "OMP_NUM_THREADS OPENBLAS_NUM_THREADS MKL_NUM_THREADS BLIS_NUM_THREADS LOKY_MAX_CPU_COUNT GOMAXPROCS RAYON_NUM_THREADS";
/// The same for a member of a gang.
const ASSIGNED_IN_GANG: &str = "RANK NODE_RANK LOCAL_RANK WORLD_SIZE MASTER_ADDR MASTER_PORT PET_*";

/// The words in the names of credentials, and the beginnings of their values.
const CREDENTIAL_WORDS: &str = "KEY APIKEY TOKEN SECRET PASSWORD PASSWD PASS PASSPHRASE PW CREDENTIALS CREDS AUTH COOKIE DSN PAT WEBHOOK";
const CREDENTIAL_STARTS: &str =
    "sk-* ghp_* gho_* ghs_* github_pat_* glpat-* hf_* xoxb-* xoxp-* AKIA* AIza* eyJ*";
/// The parts of connection strings, JSON objects and headers that have a login, in lower case.
const CREDENTIAL_PARTS: [&str; 12] = [
    "password=",
    "pwd=",
    "accountkey=",
    "accesskey=",
    "secret=",
    "token=",
    "password\":",
    "key\":",
    "secret\":",
    "token\":",
    "authorization",
    "bearer ",
];
/// A shorter value with such a beginning is an ordinary word.
const MIN_TOKEN_BYTES: usize = 20;

fn lists(table: &str, name: &str) -> bool {
    table
        .split(' ')
        .any(|word| word.strip_suffix('*').map_or(word == name, |prefix| name.starts_with(prefix)))
}

/// The meaning of a shell's variable for a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Meaning {
    /// It changes results, whether or not a project names it.
    Setting,
    /// It holds only on this machine.
    Place,
    /// The same, for a task without an environment of its own.
    Activation,
    /// No task gets it unasked.
    OfSession,
    /// It matters if the command or a source file names it.
    Other,
}

pub fn meaning(name: &str) -> Meaning {
    let is_of_windows = cfg!(windows) && lists(OF_WINDOWS, &name.to_ascii_uppercase());
    // The tables overlap, and the narrower words come first.
    if lists(PLACES, name) {
        Meaning::Place
    } else if lists(ACTIVATION, name) {
        Meaning::Activation
    } else if lists(OF_SESSION, name) || lists(ASSIGNED, name) || is_of_windows {
        Meaning::OfSession
    } else if lists(SETTINGS, name) && !lists(OF_TERRAFORM, name) {
        Meaning::Setting
    } else {
        Meaning::Other
    }
}

/// Whether a worker sets this variable for a task, so that neither a shell nor a file may replace it.
pub fn is_assigned(name: &str, names_cpus: bool, is_in_gang: bool) -> bool {
    lists(ASSIGNED, name)
        || (names_cpus && lists(ASSIGNED_BY_CPU, name))
        || (is_in_gang && lists(ASSIGNED_IN_GANG, name))
}

/// Whether a program does with this value what it does in a task without the variable.
pub fn is_neutral(name: &str, value: &str) -> bool {
    match name {
        "LANG" | "LC_ALL" | "LC_CTYPE" => ["", "C.UTF-8", "C.utf8"].contains(&value),
        "TZ" => ["UTC", "Etc/UTC"].contains(&value),
        _ => false,
    }
}

/// Whether the name or the value of a variable looks like that of a credential.
pub fn is_credential(name: &str, value: &str) -> bool {
    let name = name.to_ascii_uppercase();
    let has_word = name.split('_').any(|word| lists(CREDENTIAL_WORDS, word))
        || ["TOKEN", "SECRET", "PASSWORD", "PASS", "_PWD"].iter().any(|ending| name.ends_with(ending));
    let has_login =
        value.split("://").skip(1).any(|rest| rest.split('/').next().unwrap_or(rest).contains('@'));
    let is_token = value.len() >= MIN_TOKEN_BYTES && lists(CREDENTIAL_STARTS, value);
    let has_part = CREDENTIAL_PARTS.iter().any(|part| value.to_ascii_lowercase().contains(part));
    has_word || has_login || is_token || has_part || value.contains("PRIVATE KEY-----")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn meaning_prefers_the_narrower_table() {
        for (name, expected) in [
            ("LC_ALL", Meaning::Setting),
            ("LC_TERMINAL", Meaning::OfSession),
            ("TORCH_LOGS", Meaning::Setting),
            ("TORCH_HOME", Meaning::Place),
            ("XDG_CACHE_HOME", Meaning::Place),
            ("XDG_SESSION_ID", Meaning::OfSession),
            ("CONDA_PREFIX", Meaning::Activation),
            ("CUDA_VISIBLE_DEVICES", Meaning::OfSession),
            ("TF_DETERMINISTIC_OPS", Meaning::Setting),
            ("TF_VAR_database", Meaning::Other),
            ("DATA_ROOT", Meaning::Other),
            ("seed", Meaning::Other),
        ] {
            assert_eq!(meaning(name), expected, "{name}");
        }
    }

    #[test]
    fn is_credential_goes_by_name_or_value() {
        for (name, value) in [
            ("OPENAI_API_KEY", "x"),
            ("PGPASSWORD", "x"),
            ("MYSQL_PWD", "x"),
            ("SLACK_WEBHOOK_URL", "x"),
            ("hf_token", "x"),
            ("DATABASE_URL", "postgres://ada:hush@db/x"),
            ("CONN", "Server=h;User Id=u;Password=hush;"),
            ("WANDB__EXTRA_HTTP_HEADERS", r#"{"Authorization":"Basic hush"}"#),
            ("MLFLOW_S3_UPLOAD_EXTRA_ARGS", r#"{"SSECustomerKey": "hush"}"#),
            ("HUB", "hf_abcdefghijklmnopqrstuvwxyz"),
        ] {
            assert!(is_credential(name, value), "{name}");
        }
        for (name, value) in [
            ("MAX_TOKENS", "5"),
            ("TOKENIZERS_PARALLELISM", "false"),
            ("MODEL", "https://host/models/a@v2"),
            ("LOSS", "sk-learn"),
        ] {
            assert!(!is_credential(name, value), "{name}");
        }
    }
}
