//! The options of `sbatch`, `srun` and `salloc`. Grey honours an option, ignores it with a note if it changes no result,
//! or refuses it.
//!
//! Each command has all names that it has in Slurm 22.05, or the name of one option would pass as short for another.
//! Names that only other versions of Slurm or Grey take have a `!`.

use crate::getopt::entries;
use crate::step_tables::{OF_SALLOC, OF_SRUN, SALLOC_IGNORES, SALLOC_REFUSES, SRUN_IGNORES, SRUN_REFUSES};

const OF_ALL: &str = "J,job-name= A,account= p,partition= C,constraint= w,nodelist= F,nodefile= x,exclude= N,nodes= \
    n,ntasks= ntasks-per-node/tasks-per-node= ntasks-per-gpu/ntasks-per-tres= c,cpus-per-task= cpus-per-gpu= mincpus= \
    mem= mem-per-cpu= mem-per-gpu= tmp= gres= G,gpus= gpus-per-node= gpus-per-task= exclusive? t,time= signal= \
    d,dependency= nice? D,chdir= comment= m,distribution= Q,quiet";
const ALL_IGNORE: &str = "mail-type= mail-user= q,qos= priority= wckey= mcs-label= time-min= hint= threads-per-core= \
    ntasks-per-core= ntasks-per-socket= cores-per-socket= sockets-per-node= B,extra-node-info= mem-bind= gpu-bind= \
    gres-flags= cpu-freq= gpu-freq= power= switches= contiguous spread-job use-min-nodes prefer= s,oversubscribe \
    profile= acctg-freq= delay-boot= k,no-kill? v,verbose h,help/usage V,version !tres-bind= !stepmgr";
/// Some pass if they name the default.
const ALL_REFUSE: &str = "b,begin= H,hold deadline= M,clusters/cluster= cluster-constraint= \
    L,licenses= reservation= uid= gid= container= context= O,overcommit gpus-per-socket= bb= bbf= reboot S,core-spec= \
    thread-spec= network= !container-id= !extra= !tres-per-task= !segment= !oom-kill-step?";

const OF_SBATCH: &str = "export= get-user-env? propagate? i,input= o,output= e,error= open-mode= a,array= wrap= \
    parsable W,wait requeue no-requeue test-only !workdir=";
const SBATCH_IGNORES: &str = "wait-all-nodes= kill-on-invalid-dep= ignore-pbs !cpu-bind/cpu_bind=";
const SBATCH_REFUSES: &str = "batch= export-file= !mpi= !x11?";

/// The tables of `sbatch`: 2 with honoured options, 2 with ignored ones, and 2 with refused ones.
pub const SBATCH_OPTIONS: &[&str] =
    &[OF_ALL, OF_SBATCH, ALL_IGNORE, SBATCH_IGNORES, ALL_REFUSE, SBATCH_REFUSES];
/// The same for `srun`.
pub const SRUN_OPTIONS: &[&str] = &[OF_ALL, OF_SRUN, ALL_IGNORE, SRUN_IGNORES, ALL_REFUSE, SRUN_REFUSES];
/// The same for `salloc`.
pub const SALLOC_OPTIONS: &[&str] =
    &[OF_ALL, OF_SALLOC, ALL_IGNORE, SALLOC_IGNORES, ALL_REFUSE, SALLOC_REFUSES];

/// The way in which a command treats one of its options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Treatment {
    Honoured,
    Ignored,
    Refused,
}

/// The first table with the name decides, so a command can honour an option that the others refuse.
pub(crate) fn treatment(tables: &[&'static str], name: &str) -> Treatment {
    match tables.iter().position(|table| entries(table).any(|option| option.name == name)) {
        Some(0 | 1) => Treatment::Honoured,
        Some(2 | 3) => Treatment::Ignored,
        _ => Treatment::Refused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Operands, parse};

    #[test]
    fn word_means_the_option_of_its_own_command() {
        let names = |word: &str| {
            [SBATCH_OPTIONS, SRUN_OPTIONS, SALLOC_OPTIONS].map(|tables| {
                let parsed = parse(tables, &[word.to_owned(), "1".to_owned()], Operands::Last);
                parsed.options.first().map_or("", |given| given.name)
            })
        };
        assert_eq!(names("--wait"), ["wait", "wait", "wait-all-nodes"]);
        assert_eq!(names("-K"), ["", "kill-on-bad-exit", "kill-command"]);
        assert_eq!(names("--threads"), ["threads-per-core", "threads", "threads-per-core"]);
        assert_eq!(names("--extra"), ["extra"; 3]);
    }
}
