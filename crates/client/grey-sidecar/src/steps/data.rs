//! Stores and fetches data sets as `grey data` does.

use std::path::PathBuf;

use grey_client::Reporter;
use grey_client::connection::session::connect;
use grey_client::data::{self, DataName};
use grey_client::error::Error;
use grey_client::files::local_inputs::Reading;
use grey_client::system::block_on;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::target_of;
use crate::Host;

#[derive(Deserialize)]
pub struct Request {
    cluster: String,
    tenant: Option<String>,
    name: String,
    #[serde(deserialize_with = "crate::paths::read")]
    path: PathBuf,
}

impl Request {
    fn data_name(&self) -> Result<DataName, Error> {
        self.name.parse::<DataName>().map_err(|error| Error::usage(error.to_string()))
    }
}

pub fn add(request: &Request, host: Host, reporter: &dyn Reporter) -> Result<Json, Error> {
    let Request { cluster, tenant, name, path } = request;
    // A wrong name must not cost an upload.
    if request.data_name()?.version.is_some() {
        return Err(Error::usage("the cluster chooses the number of a new version"));
    }
    let target = target_of(cluster, host)?;
    block_on(async {
        let client = connect(&target, reporter).await?;
        Ok(json!(data::add(&client, tenant.as_deref(), name, path, Reading::default(), reporter).await?))
    })
}

pub fn get(request: &Request, host: Host, reporter: &dyn Reporter) -> Result<Json, Error> {
    let name = request.data_name()?;
    let target = target_of(&request.cluster, host)?;
    block_on(async {
        let client = connect(&target, reporter).await?;
        Ok(json!(
            data::fetch(&client, request.tenant.as_deref(), &name, &request.path, reporter).await?.version
        ))
    })
}
