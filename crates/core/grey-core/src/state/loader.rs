//! Rebuilds a state from the rows of a checkpoint.

use std::sync::Arc;

use super::{META_TABLE, State, TABLES};
use crate::cluster::OtherDraft;
use crate::content::{DataKey, DataVersion};
use crate::jobs::{KeptSpec, SavedState};
use crate::model::{Flow, NEWEST_FEATURE_LEVEL, TaskSpec, decode_whole};
use crate::schedules::Schedule;
use crate::table::RowKey;

/// The reason why rows are not a valid state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// A row does not decode.
    #[error("state row {key} of table {table} does not decode")]
    Row {
        table: u8,
        /// The key of the row in hexadecimal.
        key: String,
    },
    /// A newer version wrote the rows.
    #[error(
        "the state has feature level {level}; this version understands up to {NEWEST_FEATURE_LEVEL}; install \
         a newer one"
    )]
    FeatureLevel {
        /// The feature level of the state.
        level: u16,
    },
    #[error(transparent)]
    Draft(#[from] OtherDraft),
    /// The rows decode but contradict one another.
    #[error("the state breaks an invariant: {0}")]
    Invariant(String),
}

impl State {
    /// Rebuilds a state from the rows of a checkpoint. See [`StateLoader`].
    ///
    /// # Errors
    /// As [`StateLoader::row`] and [`StateLoader::finish`].
    pub fn load<'a>(rows: impl IntoIterator<Item = (&'a [u8], &'a [u8])>) -> Result<State, LoadError> {
        let mut loader = StateLoader::default();
        rows.into_iter().try_for_each(|(key, value)| loader.row(key, value))?;
        loader.finish()
    }
}

/// A row of a live job, a schedule or a data set that can refer to blobs.
#[derive(Debug, Clone)]
pub enum WorkRow {
    Spec(Arc<TaskSpec>),
    Flow(Arc<Flow>),
    Schedule(Arc<Schedule>),
    SavedState(SavedState),
    Data(DataKey, Arc<DataVersion>),
}

impl WorkRow {
    /// Decodes 1 row of a checkpoint without loading the state. Returns `None` for a row of another table.
    #[must_use]
    pub fn decode(row: &[u8], value: &[u8]) -> Option<WorkRow> {
        match *row.first()? {
            table if table == TABLES.specs => {
                decode_whole(value).map(|spec: KeptSpec| WorkRow::Spec(spec.shared()))
            }
            table if table == TABLES.flows => decode_whole(value).map(WorkRow::Flow),
            table if table == TABLES.schedules => decode_whole(value).map(WorkRow::Schedule),
            table if table == TABLES.saved_states => decode_whole(value).map(WorkRow::SavedState),
            table if table == TABLES.data_versions => {
                Some(WorkRow::Data(DataKey::read(row.get(1..)?)?, decode_whole(value)?))
            }
            _ => None,
        }
    }
}

/// Rebuilds a state and its indexes from its rows, and checks its invariants.
#[derive(Debug)]
pub struct StateLoader {
    state: State,
}

impl Default for StateLoader {
    fn default() -> StateLoader {
        StateLoader { state: State::new() }
    }
}

impl StateLoader {
    /// Adds the next row. The rows must come in the order of their keys.
    ///
    /// # Errors
    /// If the row does not decode, or this version does not understand the state's feature level.
    pub fn row(&mut self, row: &[u8], value: &[u8]) -> Result<(), LoadError> {
        let (table, key) = row.split_first().map_or((0, row), |(table, key)| (*table, key));
        // The row of the cluster comes first. It has the feature level, which must be known before rows of another
        // version are read.
        if self.state.feature_level() > NEWEST_FEATURE_LEVEL {
            return Err(LoadError::FeatureLevel { level: self.state.feature_level() });
        }
        if table != META_TABLE {
            self.state.check_draft()?;
        }
        let loaded = if table == TABLES.specs {
            self.state.load_spec(key, value)
        } else {
            self.state.load_row(table, key, value)
        };
        loaded.ok_or_else(|| LoadError::Row {
            table,
            key: key.iter().map(|byte| format!("{byte:02x}")).collect(),
        })
    }

    /// Adds the next row only if it decides on the retention of content. These rows are a small part of a large state.
    ///
    /// # Errors
    /// As [`StateLoader::row`].
    pub fn retention_row(&mut self, row: &[u8], value: &[u8]) -> Result<(), LoadError> {
        match row.first() {
            Some(table) if [META_TABLE, TABLES.cluster, TABLES.deleted].contains(table) => {
                self.row(row, value)
            }
            _ => Ok(()),
        }
    }

    /// The rows so far. They have no indexes, and are not checked.
    pub fn rows(&self) -> &State {
        &self.state
    }

    /// Returns the state, once all rows are added.
    ///
    /// # Errors
    /// If the state breaks an invariant.
    pub fn finish(self) -> Result<State, LoadError> {
        let mut state = self.state;
        for group in state.groups.keys().copied().collect::<Vec<_>>() {
            state.index_group(group, true);
        }
        // `index_live` adds the output limits of held attempts, if a quota limits storage.
        state.limits_storage = state.has_storage_quota();
        for task in state.live.keys().copied().collect::<Vec<_>>() {
            state.index_live(task, true);
        }
        for key in state.keys.keys().cloned().collect::<Vec<_>>() {
            state.index_key(&key, true);
        }
        for worker in state.workers.keys().copied().collect::<Vec<_>>() {
            state.index_worker(worker, true);
        }
        for worker in state.breakers.keys().copied().collect::<Vec<_>>() {
            state.index_breakers(worker, true);
        }
        for (tenant, row) in &state.pool_services {
            state.pool_floors.set(*tenant, Some(row), true);
        }
        state.check().map_err(LoadError::Invariant)?;
        Ok(state)
    }
}
