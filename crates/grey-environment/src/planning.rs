//! The steps that build the environment of a source.

use std::collections::BTreeMap;

use crate::error::EnvironmentError;
use crate::recipe::{
    CREDENTIALS_VARIABLE, Credentials, FILES_DIRECTORY, METADATA_FILE, RECIPE_FILE, Recipe, SETTINGS_FILE,
    Selection,
};
use crate::settings::Settings;
use crate::source::{Outline, Source};
use crate::step::{
    BUILD_ARGUMENT, CodeStep, Content, LAYER_FILE, Plan, REPORT_FILE, RESOLUTION_FILE, Secret, Step,
};
use crate::text;

/// Plans the layer of packages and the layer of the project itself.
pub fn plan(source: &Source, selection: &Selection, settings: &Settings) -> Result<Plan, EnvironmentError> {
    let Outline { recipe, files, installed, urls, mut warnings, .. } = source.outline(selection)?;
    let (credentials, hints) = settings.credentials(&urls);
    let mut common = Step::default();
    let tools = settings.tools(recipe.lock.is_some());
    common.inputs.insert(SETTINGS_FILE.to_owned(), Content::Bytes(text::json(&tools)?.into()));
    if credentials != Credentials::default() {
        common.secrets.insert(CREDENTIALS_VARIABLE.to_owned(), Secret(text::json(&credentials)?));
    }
    let base =
        |step: &str| Step { arguments: vec![BUILD_ARGUMENT.to_owned(), step.to_owned()], ..common.clone() };

    warnings.extend_from_slice(&settings.warnings);
    let mut plan = Plan { hints, warnings, ..Plan::default() };
    let mut packages = with_inputs(base("packages"), &recipe, files)?;
    packages.name = format!("packages of {}", source.file.file_name().unwrap_or_default().display());
    packages.outputs = [LAYER_FILE, REPORT_FILE, RESOLUTION_FILE].map(str::to_owned).into();
    let portable = (Recipe { pythons: Vec::new(), ..recipe.clone() }, tools.variables, tools.uv, tools.pixi);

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
