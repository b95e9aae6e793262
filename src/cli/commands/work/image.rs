//! `grey image`: container images for clients that cannot upload one.

use std::path::PathBuf;

use grey_api::{TaskRequest, calls};
use grey_taskfile::{FlaggedTask, task_flags};

use crate::cli::connection::session::{Target, connect};
use crate::cli::error::CliError;
use crate::cli::files::local_inputs::ReadingArguments;
use crate::cli::files::upload;
use crate::cli::output::Output;
use crate::cli::system::block_on;

const EXAMPLES: &str = "\
Examples:
  bazel build //... --remote_default_exec_properties=image=$(grey image upload gcc:14)";

/// Commands about images.
#[derive(clap::Subcommand)]
pub enum ImageCommand {
    /// Upload an image, and print the value of the platform property `image` for it
    #[command(after_help = EXAMPLES)]
    Upload {
        /// A name such as gcc:14, a file as `docker save` writes it, or an OCI layout
        image: PathBuf,
    },
}

pub fn image(
    ImageCommand::Upload { image }: &ImageCommand,
    target: &Target,
    output: &Output,
) -> Result<u8, CliError> {
    let (mut flags, mut inputs) = (FlaggedTask::default(), ReadingArguments::default().inputs(None));
    task_flags()
        .into_iter()
        .filter(|flag| flag.long() == "image")
        .for_each(|flag| flags.add_path(flag, image.clone()));
    let TaskRequest { image, image_layers, .. } =
        output.during_blocking("reading the image", || flags.request(&[], &mut inputs))?;
    let description = serde_json::json!({ "image": image, "image_layers": image_layers }).to_string();
    block_on(async {
        let client = connect(target, output).await?;
        upload::send(&inputs, &client, output).await?;
        let blob = client.call(calls::upload_blob().with_bytes(description.into())).await?;
        output.result(&blob, || format!("{}/{}\n", blob.digest, blob.size_bytes)).map(|()| 0)
    })
}
