//! The settings of the tools that can change packages: those that a build gets, and the rule for the others.

/// Variables of uv that choose packages or their origin. Others describe the user's machine, or are secrets.
pub(super) const VARIABLES: &[&str] = &[
    "CONDA_OVERRIDE_CUDA",
    "UV_DEFAULT_INDEX",
    "UV_EXCLUDE_NEWER",
    "UV_EXTRA_INDEX_URL",
    "UV_FIND_LINKS",
    "UV_FORK_STRATEGY",
    "UV_FROZEN",
    "UV_GIT_LFS",
    "UV_INDEX",
    "UV_INDEX_STRATEGY",
    "UV_INDEX_URL",
    "UV_INSECURE_HOST",
    "UV_LOCKED",
    "UV_MANAGED_PYTHON",
    "UV_NO_BINARY",
    "UV_NO_BINARY_PACKAGE",
    "UV_NO_BUILD",
    "UV_NO_BUILD_PACKAGE",
    "UV_NO_DEFAULT_GROUPS",
    "UV_NO_DEV",
    "UV_NO_GROUP",
    "UV_NO_MANAGED_PYTHON",
    "UV_PRERELEASE",
    "UV_PREVIEW",
    "UV_PREVIEW_FEATURES",
    "UV_PYPY_INSTALL_MIRROR",
    "UV_PYTHON",
    "UV_PYTHON_DOWNLOADS",
    "UV_PYTHON_DOWNLOADS_JSON_URL",
    "UV_PYTHON_INSTALL_MIRROR",
    "UV_PYTHON_PREFERENCE",
    "UV_REQUIRE_HASHES",
    "UV_RESOLUTION",
    "UV_TORCH_BACKEND",
];
/// The same among the keys of `uv.toml` and of its table `pip`.
pub(super) const UV_KEYS: &[&str] = &[
    "allow-insecure-host",
    "config-settings",
    "config-settings-package",
    "dependency-metadata",
    "exclude-newer",
    "exclude-newer-package",
    "extra-build-dependencies",
    "extra-build-variables",
    "extra-index-url",
    "find-links",
    "fork-strategy",
    "index",
    "index-strategy",
    "index-url",
    "no-binary",
    "no-binary-package",
    "no-build",
    "no-build-package",
    "no-index",
    "only-binary",
    "prerelease",
    "preview",
    "pypy-install-mirror",
    "python-downloads",
    "python-downloads-json-url",
    "python-install-mirror",
    "python-preference",
    "require-hashes",
    "resolution",
    "torch-backend",
];
/// The same among the keys of pixi's `config.toml`.
pub(crate) const PIXI_KEYS: &[&str] = &["mirrors", "pypi-config", "repodata-config", "run-post-link-scripts"];
/// The same among the keys of `.condarc`. Each can also be a variable, such as `CONDA_CHANNELS`.
pub(super) const CONDA_KEYS: &[&str] = &[
    "add_pip_as_python_dependency",
    "channel_alias",
    "channel_priority",
    "channels",
    "custom_channels",
    "custom_multichannels",
    "default_channels",
    "mirrored_channels",
    "pinned_packages",
    "use_only_tar_bz2",
];
/// The keys of `.condarc` that change packages, and that micromamba lacks. Most others are about conda's own behaviour.
pub(super) const OTHER_CONDA_KEYS: &[&str] = &[
    "create_default_packages",
    "denylist_channels",
    "disallowed_packages",
    "subdir",
    "subdirs",
    "track_features",
];
/// The settings of Poetry that choose the files of packages.
pub(super) const POETRY_KEYS: [&str; 4] =
    ["installer.no-binary", "installer.only-binary", "installer.re-resolve", "solver.min-release-age"];
/// The variables of uv that name files of requirements, separated by spaces.
pub(super) const FILE_VARIABLES: [&str; 4] =
    ["UV_BUILD_CONSTRAINT", "UV_CONSTRAINT", "UV_EXCLUDE", "UV_OVERRIDE"];
/// The options of pip that name such files, each with its variable and with that of uv.
pub(super) const PIP_FILES: [(&str, &str, &str); 2] = [
    ("build-constraint", "PIP_BUILD_CONSTRAINT", "UV_BUILD_CONSTRAINT"),
    ("constraint", "PIP_CONSTRAINT", "UV_CONSTRAINT"),
];
/// The other options of pip that uv has, too.
pub(super) const PIP_KEYS: [&str; 9] = [
    "extra-index-url",
    "find-links",
    "index-url",
    "no-binary",
    "no-index",
    "only-binary",
    "pre",
    "require-hashes",
    "trusted-host",
];
/// A setting with one of these words in its name is about the user's machine, and cannot change the packages.
const MACHINE_WORDS: &str = "audit break bytecode cache cert certs check color compile concurrent config debug dir disable \
    environment exists input install installer internal keyring link log modify offline password progress proxy publish \
    quiet recursion report retries root size src sync system timeout tls token tool user username venv verbose virtualenv \
    warn wrap";

pub(super) fn may_change_packages(setting: &str) -> bool {
    let is_of_machine = |word: &str| MACHINE_WORDS.split(' ').any(|known| known.eq_ignore_ascii_case(word));
    // Options such as `no-install-package` leave packages out.
    setting.to_ascii_lowercase().replace('_', "-").contains("no-install")
        || !setting.split(['-', '_']).any(is_of_machine)
}
