//! `grey image`: container images for clients that cannot upload one.

use std::path::PathBuf;

use grey_api::{BlobRequest, TaskRequest, UnprovedRequest, calls};
use grey_client::connection::session::{Target, connect};
use grey_client::error::Error;
use grey_client::files::local_inputs::Reading;
use grey_client::files::registry::documents;
use grey_client::files::upload;
use grey_client::system::block_on;
use grey_client::{Progress, Reporter};
use grey_proof::Digest;
use grey_request::image::ImageName;
use grey_taskfile::{FlaggedTask, task_flags};

use crate::cli::output::Output;

const EXAMPLES: &str = "\
Examples:
  grey image upload gcc:14
  grey image upload toolchain.tar --name team/toolchain:1
  bazel build //... --remote_default_exec_properties=container-image=docker://gcc:14";

/// Commands about images.
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub enum ImageCommand {
    /// Upload an image for remote builds. Set the property `container-image` to its name, or to the value that this
    /// command prints
    #[command(after_help = EXAMPLES)]
    Upload {
        /// A name such as gcc:14, a file as `docker save` writes it, or an OCI layout
        image: PathBuf,
        /// The name and tag under which builds find it [default: IMAGE, unless that is a file]
        #[arg(long, value_name = "NAME", value_parser = tagged_name)]
        name: Option<ImageName>,
        /// Tenant of the builds [default: the context's, else that of the token, else `default`] [env: GREY_TENANT]
        #[arg(long, short, value_name = "TENANT")]
        tenant: Option<String>,
    },
}

fn tagged_name(text: &str) -> Result<ImageName, &'static str> {
    ImageName::parse(text)
        .filter(|name| name.digest.is_none())
        .ok_or("write a name such as team/toolchain:1, without a digest")
}

pub fn image(
    ImageCommand::Upload { image, name, tenant }: &ImageCommand,
    target: &Target,
    output: &Output,
) -> Result<u8, Error> {
    let name = name.clone().or_else(|| ImageName::parse(image.to_str().filter(|_| !image.exists())?));
    let tenant = tenant.clone().or_else(|| target.tenant());
    let mut flags = FlaggedTask::default();
    let inputs = Reading::default().inputs(None, output);
    task_flags()
        .into_iter()
        .filter(|flag| flag.long() == "image")
        .for_each(|flag| flags.add_path(flag, image.clone()));
    let prepare = || flags.prepare(&[], &grey_api::JobRequest::default(), inputs);
    let grey_taskfile::Prepared { mut request, inputs, .. } =
        output.during_blocking("reading the image", prepare)?;
    let TaskRequest { image, image_layers, .. } = request.tasks.pop().unwrap_or_default();
    let description = serde_json::json!({ "image": image, "image_layers": image_layers }).to_string();
    // By these, servers check that the digest in a name means this image.
    let is_pinned = name.as_ref().is_some_and(|name| name.digest.is_some());
    let documents = image
        .as_ref()
        .filter(|_| is_pinned)
        .and_then(|image| image.digest.parse().ok())
        .map(documents::recall);
    if documents.as_ref().is_some_and(Vec::is_empty) {
        output.note(
            "builds cannot use the image's name, because its manifest was not kept; \
             set XDG_CACHE_HOME to a writable directory",
        );
    }
    let named = serde_json::json!({ "image": image, "image_layers": image_layers, "documents": documents });
    block_on(async {
        let client = connect(target, output).await?;
        client.act_for(tenant.as_deref());
        upload::send(&inputs, &client, output).await?;
        let blob = client.call(calls::upload_blob().with_bytes(description.into())).await?;
        if let Some(name) = name {
            let value = client.call(calls::upload_blob().with_bytes(named.to_string().into())).await?;
            let value = BlobRequest { digest: value.digest, size_bytes: value.size_bytes };
            let entry = UnprovedRequest { value, blobs: image.into_iter().chain(image_layers).collect() };
            let key = Digest::of(name.to_string().as_bytes()).to_string();
            let earlier = client.call(calls::get_image_name(&key).tenant(tenant.as_deref())).await.ok();
            let now = client.call(calls::set_image_name(&key, &entry).tenant(tenant.as_deref())).await?;
            if earlier.is_some_and(|earlier| earlier.value != now.value) {
                output.note(&format!(
                    "this replaces the earlier upload of {name}, even if that has another architecture; Bazel keeps \
                     its old outputs until you change `container-image` or `cache-silo-key`"
                ));
            } else {
                output.note(&format!("builds can use container-image=docker://{name}"));
            }
        }
        output.result(&blob, || format!("{}/{}\n", blob.digest, blob.size_bytes)).map(|()| 0)
    })
}
