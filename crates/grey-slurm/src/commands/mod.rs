//! The commands, and the parts of a command line that all of them have.

mod sacct;
mod sacctmgr;
mod sbatch;
mod scancel;
mod scontrol;
mod sinfo;
mod squeue;
mod srun;

use std::ffi::OsString;

use grey_sbatch::{Operands, Parsed, SBATCH_OPTIONS, SRUN_OPTIONS, parse};

use crate::cluster::Connect;
use crate::error::{Result, refuse, without};
use crate::text::{note, print};

/// The version of Slurm whose answers the commands give.
const SLURM_VERSION: &str = "22.05.8";
/// Options of the commands that only read or change jobs. There is 1 cluster, and nothing is hidden.
const GENERAL: &str = "help V,version v,verbose M,clusters= local federation noconvert";

/// Runs the command with this name, and returns its exit status.
pub fn run(name: &str, arguments: &[OsString], connect: Connect) -> u8 {
    dispatch(name, arguments, connect).unwrap_or_else(|error| {
        error.to_string().lines().for_each(|line| note(&format!("{name}: error: {line}")));
        1
    })
}

fn dispatch(name: &str, arguments: &[OsString], connect: Connect) -> Result<u8> {
    let text = |word: &OsString| {
        word.clone().into_string().or_else(|word| refuse(format!("`{}` is not UTF-8", word.display())))
    };
    let words = arguments.iter().map(text).collect::<Result<Vec<String>>>()?;
    let (tables, usage, command): (&[&'static str], _, fn(&Parsed, Connect) -> Result<u8>) = match name {
        "sbatch" => (SBATCH_OPTIONS, "[SCRIPT [ARGUMENTS]]", sbatch::run),
        "srun" => (SRUN_OPTIONS, "PROGRAM [ARGUMENTS]", srun::run),
        "squeue" => (&[squeue::OPTIONS, GENERAL], "", squeue::run),
        "sacct" => (&[sacct::OPTIONS, GENERAL], "", sacct::run),
        "scancel" => (&[scancel::OPTIONS, GENERAL], "[JOBS]", scancel::run),
        "sinfo" => (&[sinfo::OPTIONS, GENERAL], "", sinfo::run),
        "scontrol" => (&[scontrol::OPTIONS, GENERAL], scontrol::USAGE, scontrol::run),
        _ => (&[sacctmgr::OPTIONS, GENERAL], sacctmgr::USAGE, sacctmgr::run),
    };
    let has_program = matches!(name, "sbatch" | "srun");
    let given = parse(tables, &words, if has_program { Operands::Last } else { Operands::Anywhere });
    without(&given.errors)?;
    if given.has("help") {
        return print(help(name, usage, tables)).map(|()| 0);
    }
    if given.has("version") {
        return print(format!("slurm {SLURM_VERSION}\n")).map(|()| 0);
    }
    command(&given, connect)
}

fn help(name: &str, usage: &str, tables: &[&str]) -> String {
    let options = tables.iter().take(2).flat_map(|table| table.split_whitespace()).map(|entry| {
        let entry = entry.trim_end_matches('?');
        entry
            .split_once(',')
            .map_or(format!("    --{entry}"), |(letter, long)| format!("-{letter}, --{long}"))
    });
    let options: Vec<String> = options.map(|option| format!("  {option:24}")).collect();
    let lines: Vec<String> = options.chunks(3).map(|line| line.concat().trim_end().to_owned()).collect();
    format!(
        "Usage: {name} [OPTIONS] {usage}\n\nSlurm's {name}, on Grey. docs/start/slurm.md lists the differences.\n\n{}\n",
        lines.join("\n")
    )
}
