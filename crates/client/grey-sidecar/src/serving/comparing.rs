//! The table of `grey job compare`, for a program.

use std::path::PathBuf;

use grey_api::comparison::ColumnKind;
use grey_client::connection::names::Names;
use grey_client::error::Error;
use grey_client::results::comparison::Choice;
use serde::Deserialize;
use serde_json::json;

use super::connection::{Reply, on_own_thread};
use super::{Collected, Route, Sidecar};
use crate::failure::Failure;
use crate::steps;

#[derive(Deserialize)]
pub(super) struct Compare {
    route: Route,
    choice: Choice,
    /// The working directory of the program.
    #[serde(deserialize_with = "crate::paths::read")]
    directory: PathBuf,
}

/// Answers with the names of the metrics, whose NaN is a text in JSON. The data has the rows.
pub(super) async fn compare(sidecar: &Sidecar, compare: Compare, reply: &mut Reply) -> Result<(), Failure> {
    let client = sidecar.client(&compare.route)?;
    let host = sidecar.host;
    let table = on_own_thread(async move || {
        let target = steps::target_of(&compare.route.cluster, host)?;
        let names = Names { client: &client, target: &target, reporter: &Collected::default() };
        Ok(compare.choice.table(names, &compare.directory).await?)
    });
    let table = table.await?;
    let metrics = table.columns.iter().filter(|column| column.kind == ColumnKind::Metric);
    reply.answer(&json!({ "metrics": Vec::from_iter(metrics.map(|column| &column.name)) }));
    reply.data(&serde_json::to_vec(&table.records()).map_err(|error| Error::failed(error.to_string()))?);
    Ok(())
}
