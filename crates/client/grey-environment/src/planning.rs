//! The steps that build the environment of a source.

use std::collections::BTreeMap;
use std::path::Path;

use crate::choices::Choices;
use crate::error::EnvironmentError;
use crate::hashes::Written;
use crate::recipe::{
    CREDENTIALS_VARIABLE, Credentials, FILES_DIRECTORY, Kind, METADATA_FILE, RECIPE_FILE, Recipe,
    SETTINGS_FILE, ToolSettings,
};
use crate::settings::Settings;
use crate::source::{Outline, Source};
use crate::step::{
    BUILD_ARGUMENT, CodeStep, Content, GpuDetection, LAYER_FILE, LOCK_FILE, Plan, REPORT_FILE,
    RESOLUTION_FILE, Secret, Step,
};
use crate::text;

const TOOLS: [&str; 4] = ["micromamba", "pixi", "poetry", "uv"];

/// Plans the layer of packages and the layer of the project itself.
pub fn plan(source: &Source, choices: &Choices, settings: &Settings) -> Result<Plan, EnvironmentError> {
    let Outline { mut recipe, files, installed, urls, warnings, torch_backend, with_logins, .. } =
        source.outline(choices)?;
    // So a `.venv` may come and go without a build.
    if let Some(earlier) = choices.earlier.as_ref().filter(|earlier| earlier.suits(&recipe.pythons)) {
        recipe.pythons.clone_from(&earlier.asked);
    }
    recipe.has_skippable_hashes = Written::has_skippable(&recipe, &|path| files.get(path)?.text());
    let (mut credentials, hints) = settings.credentials(&urls);
    credentials.files = with_logins;
    let mut common = Step::default();
    let tools = tool_settings(&recipe, choices, settings)?;
    common.inputs.insert(SETTINGS_FILE.to_owned(), Content::Bytes(text::json(&tools)?.into()));
    common.secrets = secrets(&credentials)?;
    let base =
        |step: &str| Step { arguments: vec![BUILD_ARGUMENT.to_owned(), step.to_owned()], ..common.clone() };

    let mut plan = Plan { hints, warnings, pythons: recipe.pythons.clone(), ..Plan::default() };
    plan.kind = recipe.kind;
    plan.has_lock = recipe.lock.is_some();
    let pins = source.file.ancestors().skip(1).take_while(|above| above.starts_with(&source.root));
    let pin = pins.map(|above| above.join(".python-version")).find(|file| file.is_file());
    plan.files =
        files.keys().map(|path| source.root.join(path)).filter(|file| file.is_file()).chain(pin).collect();
    plan.has_mirror =
        matches!(recipe.kind, Kind::Uv | Kind::Script) && recipe.lock.is_some() && tools.has_index();
    let variable = tools.variables.get("UV_TORCH_BACKEND").cloned();
    let torch_backend = variable.or(torch_backend).or_else(|| text::torch_backend(&tools.uv));
    plan.gpu_detection = match recipe.kind {
        Kind::Requirements if torch_backend.as_deref() == Some("auto") => Some(GpuDetection::TorchBackend),
        Kind::Conda if !plan.has_lock && !tools.variables.contains_key("CONDA_OVERRIDE_CUDA") => {
            Some(GpuDetection::Cuda)
        }
        _ => None,
    };
    let mut packages = with_inputs(base("packages"), &recipe, files)?;
    // The directory tells projects apart in a list of environments.
    let above = source.file.ancestors().nth(2).unwrap_or(Path::new(""));
    packages.name =
        format!("packages of {}", source.file.strip_prefix(above).unwrap_or(&source.file).display());
    packages.outputs = [LAYER_FILE, REPORT_FILE, RESOLUTION_FILE].map(str::to_owned).into();
    if !plan.has_lock {
        packages.optional_outputs.push(LOCK_FILE.to_owned());
    }
    let portable = portable(&recipe, tools)?;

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
    plan.requirements.insert(RECIPE_FILE.to_owned(), Content::Bytes(portable.into()));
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

fn tool_settings(
    recipe: &Recipe,
    choices: &Choices,
    settings: &Settings,
) -> Result<ToolSettings, EnvironmentError> {
    let mut tools = settings.tools(recipe.kind, recipe.lock.is_some())?;
    if let Some(strategy) = &choices.index_strategy {
        tools.variables.insert("UV_INDEX_STRATEGY".to_owned(), strategy.clone());
    }
    if let Some(name) = choices.tools.keys().find(|name| !TOOLS.contains(&name.as_str())) {
        return Err(EnvironmentError::Unsupported(format!(
            "`tools` takes versions of {}, but not of {name}",
            TOOLS.join(", ")
        )));
    }
    tools.versions.clone_from(&choices.tools);
    Ok(tools)
}

/// The secret variables of a step.
pub(crate) fn secrets(credentials: &Credentials) -> Result<BTreeMap<String, Secret>, EnvironmentError> {
    let mut secrets = BTreeMap::new();
    if *credentials != Credentials::default() {
        secrets.insert(CREDENTIALS_VARIABLE.to_owned(), Secret(text::json(credentials)?));
    }
    Ok(secrets)
}

/// The recipe and the settings without what they say about this machine.
fn portable(recipe: &Recipe, tools: ToolSettings) -> Result<String, EnvironmentError> {
    let recipe = Recipe { pythons: Vec::new(), has_skippable_hashes: false, ..recipe.clone() };
    let mut portable = text::json(&(recipe, tools.variables, tools.uv, tools.pixi))?;
    // Without these, the versions that 0.5.0 has remembered still count.
    if !(tools.conda.is_empty() && tools.pip.is_empty() && tools.files.is_empty()) {
        portable += &text::json(&(tools.conda, tools.pip, tools.files))?;
    }
    Ok(portable)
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
