//! Gets the layers of one environment, in their order: its packages, the project's own, its setup and its launchers.

use std::path::{Path, PathBuf};

use grey_environment::installed::Installed;
use grey_environment::{Kind, Launchers, Settings, Source, link_in_place};
use grey_files::Walk;
use grey_inputs::Inputs;
use grey_taskfile::{EnvironmentChoice, WantedEnvironment, WantedSetup};

use super::builder::{Builder, Mode};
use super::local;
use super::recipe::{Built, Recipe};
use super::source::{self, wrong};
use crate::error::Error;
use crate::files::upload;
use crate::harmless;

/// An environment that some tasks ask for.
pub(super) struct Layers<'a> {
    pub(super) wanted: &'a WantedEnvironment,
    pub(super) source: Option<&'a Source>,
    /// It finds the files of their project.
    pub(super) walk: &'a Walk,
    pub(super) has_gpus: bool,
    pub(super) has_launchers: bool,
    pub(super) rehashes: bool,
}

impl Layers<'_> {
    pub(super) async fn get(&self, mut builder: Builder<'_>) -> Result<Built, Error> {
        let site = builder.site;
        let refreshes = site.mode == Mode::Refresh;
        let mut built = Built { source: source::root_of(self.wanted), ..Built::default() };
        if let Some(source) = self.source {
            let recipe = Recipe::read(source, self.wanted, self.walk, site.target.is_local(), refreshes)?;
            if self.has_gpus {
                recipe.check_for_gpus(site.reporter)?;
            }
            built = Box::pin(recipe.build(&mut builder)).await?;
        } else if self.wanted.choice == EnvironmentChoice::Local {
            built = local::send(self.wanted, self.rehashes || refreshes, site).await?;
            builder.layers.clone_from(&built.environment_layers);
            builder.placement.architecture.clone_from(&built.architecture);
        }
        if let Some(setup) = &self.wanted.setup {
            Box::pin(self.run_setup(setup, &mut builder, &mut built)).await?;
        }
        if let Some(archive) = self.launchers(&built.source)? {
            let mut inputs = Inputs::default();
            builder.layers.push(inputs.add_bytes(archive));
            if site.mode != Mode::LookUp {
                upload::send(&inputs, site.client, site.reporter).await?;
            }
        }
        built.environment_layers = builder.layers;
        built.architecture = builder.placement.architecture;
        built.evidence.builds = builder.accepted;
        Ok(built)
    }

    async fn run_setup(
        &self,
        wanted: &WantedSetup,
        builder: &mut Builder<'_>,
        built: &mut Built,
    ) -> Result<(), Error> {
        let setup = source::setup_of(wanted);
        let subject = format!("the setup `{}`", harmless(&setup.line()));
        if wanted.needs_acceptance && builder.site.mode != Mode::LookUp {
            return Err(
                Error::usage(format!("you have not accepted {subject}")).hint("grey init --send=@setup")
            );
        }
        let is_local = builder.site.target.is_local();
        let settings = Settings::of_user(is_local).map_err(wrong)?;
        let programs =
            if is_local { setup.command.first().and_then(|name| directory_in_path(name)) } else { None };
        let walk = source::walk_of(self.walk, self.wanted.project.is_some());
        let step = setup.step(&source::root_of(self.wanted), &walk, &settings, programs).map_err(wrong)?;
        let result = builder.run(&step).await?;
        if result.exit_code != 0 {
            let hints = ["it gets only the files of the project that `setup.files` names".to_owned()];
            return Err(builder.failure(&subject, &result, &hints).await);
        }
        built.evidence.files.extend(step.files());
        built.evidence.gaps.push(format!("no hash covers the packages of {subject}"));
        builder.accept(&result).await
    }

    /// The layer for scripts that start their own environment. `copied` is the path of a local one.
    fn launchers(&self, copied: &Path) -> Result<Option<Vec<u8>>, Error> {
        let wanted = self.wanted;
        let root = source::root_of(wanted);
        let project = wanted.project.is_some().then_some(root.as_path());
        let (mut launchers, installed) = match (self.source, &wanted.choice) {
            _ if !self.has_launchers => return Ok(None),
            (Some(source), _) => {
                let is_sent = source::is_sent(source, wanted);
                // The other tools find their environment whichever one is active.
                let is_entered = wanted.is_command && matches!(source.kind, Kind::Conda | Kind::Requirements);
                let installed = if is_entered { Installed::active(source.home()) } else { None };
                (Launchers::of_source(source, &source::selection(wanted), is_sent), installed)
            }
            (None, EnvironmentChoice::Local) => (Launchers::of_copy(), Installed::at(copied)),
            (None, EnvironmentChoice::InPlace(prefix)) => return link_in_place(prefix, &root).map_err(wrong),
            (None, _) => return Ok(None),
        };
        if let Some(installed) = &installed {
            launchers.stand_for(installed, project);
        }
        launchers.archive().map(Some).map_err(wrong)
    }
}

/// The directory in which this shell finds a program.
pub(super) fn directory_in_path(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let mut directories = std::env::split_paths(&path).filter(|directory| directory.is_absolute());
    directories.find(|directory| !program.contains('/') && directory.join(program).is_file())
}
