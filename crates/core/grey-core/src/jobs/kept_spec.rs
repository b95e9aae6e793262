//! A group's specification as the state stores it, with its cached execution key.

use std::ops::{Deref, DerefMut};
use std::sync::{Arc, OnceLock};

use grey_proof::Digest;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::model::{SpecOptions, Stage, TaskId, TaskOptions, TaskSpec, decode_whole, tail};
use crate::state::State;
use crate::table::RowKey;

/// The number of the newest groups whose options a further group can share. Several clients may submit in turn.
const SHARING_GROUPS: usize = 8;

/// A specification and its execution key. The key is neither stored nor compared, because it follows from the
/// specification and its stage, whose executed part never changes.
#[derive(Debug, Clone)]
pub(crate) struct KeptSpec {
    spec: Arc<TaskSpec>,
    exec_key: OnceLock<Digest>,
}

impl KeptSpec {
    pub(crate) fn shared(&self) -> Arc<TaskSpec> {
        Arc::clone(&self.spec)
    }

    /// [`TaskSpec::exec_key`], computed once.
    pub(crate) fn exec_key(&self, stage: Option<&Stage>) -> Digest {
        *self.exec_key.get_or_init(|| self.spec.exec_key(stage))
    }

    /// The key, if it is cached.
    pub(crate) fn known_exec_key(&self) -> Option<Digest> {
        self.exec_key.get().copied()
    }

    /// Caches a key that was computed elsewhere from this specification and its stage.
    pub(crate) fn keep_exec_key(&self, key: Digest) {
        self.exec_key.get_or_init(|| key);
    }
}

impl State {
    /// The options that a further group can share.
    pub(crate) fn newest_options(&self) -> impl Iterator<Item = &SpecOptions> {
        self.specs.values().rev().take(SHARING_GROUPS).map(|spec| &spec.options)
    }

    /// Adds a specification of a checkpoint. `None` if it does not decode.
    pub(crate) fn load_spec(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let (group, mut kept): (TaskId, KeptSpec) = (RowKey::read(key)?, decode_whole(value)?);
        Arc::make_mut(&mut kept.spec).options.share(self.newest_options());
        self.specs.load(group, kept);
        Some(())
    }
}

impl From<TaskSpec> for KeptSpec {
    fn from(spec: TaskSpec) -> KeptSpec {
        KeptSpec { spec: Arc::new(spec), exec_key: OnceLock::new() }
    }
}

/// The encoding of the row: the specification, and its options as a tail.
#[derive(Deserialize)]
struct SpecRow(TaskSpec, #[serde(with = "tail")] TaskOptions);

impl Serialize for KeptSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.spec.options {
            options if options.is_empty() => self.spec.serialize(serializer),
            options => (&self.spec, options).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for KeptSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<KeptSpec, D::Error> {
        let SpecRow(spec, options) = SpecRow::deserialize(deserializer)?;
        Ok(TaskSpec { options: options.into(), ..spec }.into())
    }
}

impl PartialEq for KeptSpec {
    fn eq(&self, other: &KeptSpec) -> bool {
        self.spec == other.spec
    }
}

impl Deref for KeptSpec {
    type Target = Arc<TaskSpec>;

    fn deref(&self) -> &Arc<TaskSpec> {
        &self.spec
    }
}

impl DerefMut for KeptSpec {
    /// For writing. It clears the cached key.
    fn deref_mut(&mut self) -> &mut Arc<TaskSpec> {
        self.exec_key = OnceLock::new();
        &mut self.spec
    }
}
