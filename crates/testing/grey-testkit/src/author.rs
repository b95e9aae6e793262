//! The author of a project.

use std::path::Path;
use std::process::Command;

use crate::RunsGrey;
use crate::user::SHELL;
use crate::{Home, Ran, grey_binary};

/// A user at a shell, in the directory `app`.
pub struct Author {
    pub home: Home,
    pub variables: Vec<(String, String)>,
}

impl Author {
    pub fn new() -> Author {
        let home = Home::new();
        std::fs::create_dir_all(home.path("app/sub")).unwrap();
        Author { home, variables: Vec::new() }
    }

    pub fn command(&self, script: &str) -> Command {
        let script = format!("grey() {{ \"$0\" \"$@\"; }}; cd app; {script}");
        let mut command = self.home.command_of(Path::new(SHELL), &["-ec", &script, grey_binary()]);
        command.envs(self.variables.clone());
        command
    }

    #[track_caller]
    pub fn exits(&self, status: i32, script: &str) -> Ran {
        let ran = Ran::of(self.command(script).output().unwrap());
        assert_eq!(ran.status, status, "{script}\n{}{}", ran.text, ran.errors);
        ran
    }

    #[track_caller]
    pub fn prints(&self, script: &str, expected: &str) {
        let ran = self.exits(0, script);
        assert_eq!(ran.text, expected, "{script}\n{}", ran.errors);
    }

    #[track_caller]
    pub fn says(&self, status: i32, script: &str, expected: &str) {
        let Ran { text, errors, .. } = self.exits(status, script);
        assert!(errors.contains(expected) || text.contains(expected), "{script}\n{text}{errors}");
    }

    pub fn write(&self, name: &str, text: &str) {
        std::fs::write(self.home.path("app").join(name), text).unwrap();
    }
}
