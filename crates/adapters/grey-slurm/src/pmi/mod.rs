//! The Process Management Interface, through which the ranks of an MPI program find each other. Bytes go in and come out,
//! so that tests need no sockets.

mod server;
mod wire;

pub use server::Server;
pub use wire::MAX_REQUEST_BYTES;

/// The behaviour of a task after which its MPI program cannot finish.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("aborted the MPI program{0}")]
    Aborted(String),
    #[error("left the MPI program without MPI_Finalize")]
    Unfinished,
    #[error("waits for task {0}, which has exited; all tasks of a step must run the MPI program")]
    Deserted(usize),
    #[error("asked for {0:?}, which the PMI of srun lacks; start the program with mpirun")]
    Unsupported(String),
    #[error("stored more than the step's {0} MiB in PMI; start the program with mpirun")]
    Full(usize),
    #[error("sent a PMI request of more than {MAX_REQUEST_BYTES} bytes; start the program with mpirun")]
    TooLong,
    #[error("sent an invalid PMI request: {0}; --mpi=none starts tasks without PMI")]
    Invalid(&'static str),
}
