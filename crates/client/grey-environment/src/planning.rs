//! The steps that build the environment of a source.

use std::collections::BTreeMap;
use std::path::Path;

use crate::choices::Choices;
use crate::error::EnvironmentError;
use crate::hashes::Written;
use crate::recipe::{
    CREDENTIALS_VARIABLE, Credentials, FILES_DIRECTORY, Kind, METADATA_FILE, RECIPE_FILE, Recipe,
    SETTINGS_FILE,
};
use crate::settings::Settings;
use crate::source::{Outline, Source};
use crate::step::{
    BUILD_ARGUMENT, CodeStep, Content, GpuDetection, LAYER_FILE, Plan, REPORT_FILE, RESOLUTION_FILE, Secret,
    Step,
};
use crate::text;

/// Plans the layer of packages and the layer of the project itself.
pub fn plan(source: &Source, choices: &Choices, settings: &Settings) -> Result<Plan, EnvironmentError> {
    let Outline { mut recipe, files, installed, urls, mut warnings, torch_backend, .. } =
        source.outline(choices)?;
    // So a `.venv` may come and go without a build.
    if let Some(earlier) = choices.earlier.as_ref().filter(|earlier| earlier.suits(&recipe.pythons)) {
        recipe.pythons.clone_from(&earlier.asked);
    }
    recipe.has_skippable_hashes = Written::has_skippable(&recipe, &|path| files.get(path)?.text());
    let (credentials, hints) = settings.credentials(&urls);
    let mut common = Step::default();
    let mut tools = settings.tools(recipe.lock.is_some());
    tools
        .variables
        .extend(choices.index_strategy.clone().map(|value| ("UV_INDEX_STRATEGY".to_owned(), value)));
    tools.versions.clone_from(&choices.tools);
    if let Some(name) = tools.versions.keys().find(|name| !["uv", "pixi"].contains(&name.as_str())) {
        return Err(EnvironmentError::Unsupported(format!(
            "`tools` takes versions of uv and pixi, but not of {name}"
        )));
    }
    common.inputs.insert(SETTINGS_FILE.to_owned(), Content::Bytes(text::json(&tools)?.into()));
    if credentials != Credentials::default() {
        common.secrets.insert(CREDENTIALS_VARIABLE.to_owned(), Secret(text::json(&credentials)?));
    }
    let base =
        |step: &str| Step { arguments: vec![BUILD_ARGUMENT.to_owned(), step.to_owned()], ..common.clone() };

    warnings.extend(settings.warnings(recipe.kind));
    let mut plan = Plan { hints, warnings, pythons: recipe.pythons.clone(), ..Plan::default() };
    plan.kind = recipe.kind;
    let pins = source.file.ancestors().skip(1).take_while(|above| above.starts_with(&source.root));
    let pin = pins.map(|above| above.join(".python-version")).find(|file| file.is_file());
    plan.files =
        files.keys().map(|path| source.root.join(path)).filter(|file| file.is_file()).chain(pin).collect();
    plan.has_mirror =
        matches!(recipe.kind, Kind::Uv | Kind::Script) && recipe.lock.is_some() && tools.has_index();
    let variable = tools.variables.get("UV_TORCH_BACKEND").cloned();
    let torch_backend = variable.or(torch_backend).or_else(|| text::torch_backend(&tools.uv));
    plan.gpu_detection = match recipe.kind {
        Kind::Requirements | Kind::Conda if torch_backend.as_deref() == Some("auto") => {
            Some(GpuDetection::TorchBackend)
        }
        Kind::Conda if !tools.variables.contains_key("CONDA_OVERRIDE_CUDA") => Some(GpuDetection::Cuda),
        _ => None,
    };
    let mut packages = with_inputs(base("packages"), &recipe, files)?;
    // The directory tells projects apart in a list of environments.
    let above = source.file.ancestors().nth(2).unwrap_or(Path::new(""));
    packages.name =
        format!("packages of {}", source.file.strip_prefix(above).unwrap_or(&source.file).display());
    packages.outputs = [LAYER_FILE, REPORT_FILE, RESOLUTION_FILE].map(str::to_owned).into();
    let portable = (
        Recipe { pythons: Vec::new(), has_skippable_hashes: false, ..recipe.clone() },
        tools.variables,
        tools.uv,
        tools.pixi,
    );

    // Only this small step sees the code. While its output stays the same, so does the cache key of the packages.
    let stubs: BTreeMap<_, _> = recipe.stubs.into_iter().filter(|(_, metadata)| metadata.is_none()).collect();
    if !stubs.is_empty() {
        let dynamic = stubs.keys().map(|path| (path.clone(), true)).collect();
        let recipe = Recipe { stubs, pythons: recipe.pythons, ..Recipe::default() };
        let mut metadata = with_inputs(base("metadata"), &recipe, BTreeMap::new())?;
        "dependencies of the project".clone_into(&mut metadata.name);
        metadata.outputs = vec![METADATA_FILE.to_owned()];
        plan.metadata = Some(CodeStep { step: metadata, packages: dynamic });
        packages.inputs.insert(METADATA_FILE.to_owned(), Content::Output(METADATA_FILE.to_owned()));
    }
    plan.requirements.clone_from(&packages.inputs);
    plan.requirements.remove(SETTINGS_FILE);
    plan.requirements.insert(RECIPE_FILE.to_owned(), Content::Bytes(text::json(&portable)?.into()));
    plan.packages = packages;
    plan.project = (!installed.is_empty()).then(|| CodeStep {
        step: Step {
            name: "the project's own packages".to_owned(),
            outputs: vec![LAYER_FILE.to_owned()],
            in_environment: true,
            ..base("project")
        },
        packages: installed.into_iter().map(|package| (package.path, package.editable)).collect(),
    });
    Ok(plan)
}

fn with_inputs(
    mut step: Step,
    recipe: &Recipe,
    files: BTreeMap<String, Content>,
) -> Result<Step, EnvironmentError> {
    step.inputs.insert(RECIPE_FILE.to_owned(), Content::Bytes(text::json(recipe)?.into()));
    step.inputs
        .extend(files.into_iter().map(|(path, content)| (format!("{FILES_DIRECTORY}/{path}"), content)));
    Ok(step)
}
