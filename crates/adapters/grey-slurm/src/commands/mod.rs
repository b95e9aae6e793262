//! The commands, and the parts of a command line that all of them have.

mod attended;
mod entering;
mod input_variables;
mod sacct;
mod sacctmgr;
mod salloc;
mod sbatch;
mod scancel;
mod scontrol;
mod sinfo;
mod squeue;
mod srun;

use std::ffi::OsString;

use grey_sbatch::{Operands, Parsed, SALLOC_OPTIONS, SBATCH_OPTIONS, SRUN_OPTIONS, parse, synopses};

pub use attended::Terminal;

use crate::cluster::Connect;
use crate::error::{Result, refuse, without};
use crate::text::{note, print};

/// The version of Slurm whose answers the commands give.
const SLURM_VERSION: &str = "22.05.8";
/// Options of the commands that only read or change jobs. There is 1 cluster, and nothing is hidden.
const GENERAL: &str = "help/usage V,version v,verbose M,clusters/cluster= !local !federation !noconvert";

type Run<'a> = &'a dyn Fn(&Parsed, Connect) -> Result<u8>;

/// Runs the command with this name, and returns its exit status.
pub fn run(name: &str, arguments: &[OsString], connect: Connect, terminal: &dyn Terminal) -> u8 {
    dispatch(name, arguments, connect, terminal).unwrap_or_else(|error| {
        error.to_string().lines().for_each(|line| note(&format!("{name}: error: {line}")));
        1
    })
}

fn dispatch(name: &str, arguments: &[OsString], connect: Connect, terminal: &dyn Terminal) -> Result<u8> {
    let text = |word: &OsString| {
        word.clone().into_string().or_else(|word| refuse(format!("`{}` is not UTF-8", word.display())))
    };
    let words = arguments.iter().map(text).collect::<Result<Vec<String>>>()?;
    // The last table of a command of the queue has the other options of Slurm, so that none passes as an abbreviation.
    let (tables, usage, command): (&[&'static str], _, Run) = match name {
        "sbatch" => (SBATCH_OPTIONS, "[SCRIPT [ARGUMENTS]]", &sbatch::run),
        "srun" => {
            (SRUN_OPTIONS, "PROGRAM [ARGUMENTS]", &|given, connect| srun::run(given, connect, terminal))
        }
        "salloc" => {
            (SALLOC_OPTIONS, "[PROGRAM [ARGUMENTS]]", &|given, connect| salloc::run(given, connect, terminal))
        }
        "squeue" => (&[squeue::OPTIONS, GENERAL, squeue::REFUSED], "", &squeue::run),
        "sacct" => (&[sacct::OPTIONS, GENERAL, sacct::REFUSED], "", &sacct::run),
        "scancel" => (&[scancel::OPTIONS, GENERAL, scancel::REFUSED], "[JOBS]", &scancel::run),
        "sinfo" => (&[sinfo::OPTIONS, GENERAL, sinfo::REFUSED], "", &sinfo::run),
        "scontrol" => (&[scontrol::OPTIONS, GENERAL, scontrol::REFUSED], scontrol::USAGE, &scontrol::run),
        _ => (&[sacctmgr::OPTIONS, GENERAL], sacctmgr::USAGE, &sacctmgr::run),
    };
    let has_program = matches!(name, "sbatch" | "srun" | "salloc");
    let given = parse(tables, &words, if has_program { Operands::Last } else { Operands::Anywhere });
    without(&given.errors)?;
    if given.has("help") {
        return print(help(name, usage, tables)).map(|()| 0);
    }
    if given.has("version") {
        return print(format!("slurm {SLURM_VERSION}\n")).map(|()| 0);
    }
    if let [_, _, refused] = tables {
        let refused = given.options.iter().filter(|option| option.is_in(refused));
        without(
            &refused.map(|option| option.unsupported("--help lists the options of Grey")).collect::<Vec<_>>(),
        )?;
    }
    command(&given, connect)
}

fn help(name: &str, usage: &str, tables: &[&'static str]) -> String {
    let options = tables.iter().take(2).flat_map(|table| synopses(table));
    let options: Vec<String> = options.map(|option| format!("  {option:24}")).collect();
    let lines: Vec<String> = options.chunks(3).map(|line| line.concat().trim_end().to_owned()).collect();
    format!(
        "Usage: {name} [OPTIONS] {usage}\n\nSlurm's {name}, on Grey. docs/reference/slurm.md lists the differences.\n\n{}\n",
        lines.join("\n")
    )
}
