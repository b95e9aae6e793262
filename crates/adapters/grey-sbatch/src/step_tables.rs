//! The options that only `srun` or `salloc` have, or that they treat in their own way.

pub(crate) const OF_SRUN: &str = "export= propagate? i,input= o,output= e,error= open-mode= l,label u,unbuffered \
    K,kill-on-bad-exit? W,wait= overlap exact whole r,relative= jobid= mpi= pty E,preserve-env I,immediate? \
    O,overcommit quit-on-interrupt X,disable-status !external-launcher";
pub(crate) const SRUN_IGNORES: &str = "cpu-bind/cpu_bind= accel-bind= T,threads= \
    msg-timeout= slurmd-debug= compress? !wait-all-nodes= !kill-on-invalid-dep= !ignore-pbs !get-user-env?";
pub(crate) const SRUN_REFUSES: &str = "multi-prog prolog= epilog= task-prolog= task-epilog= het-group/pack-group= \
    bcast? bcast-exclude= send-libs? x11? Z,no-allocate debugger-test interactive resv-ports? test-only";

pub(crate) const OF_SALLOC: &str = "I,immediate?";
pub(crate) const SALLOC_IGNORES: &str = "K,kill-command? bell no-bell wait-all-nodes= get-user-env?";
pub(crate) const SALLOC_REFUSES: &str = "x11? no-shell";
