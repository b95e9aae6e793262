//! The requests that the ranks of an MPI program send to `srun`.

use grey_slurm::pmi::{Fault, MAX_REQUEST_BYTES, Server};

/// The responses to 2 ranks that both send `data`, in pieces of a size.
fn responses(data: &[u8], piece_bytes: usize) -> Result<Vec<(usize, Vec<u8>)>, Fault> {
    let (mut server, mut all) = (Server::new("1.0", &[0, 0]), Vec::new());
    for rank in 0..2 {
        for piece in data.chunks(piece_bytes) {
            all.extend(server.receive(rank, piece)?);
        }
    }
    Ok(all)
}

pub(crate) fn requests(data: &[u8]) {
    let whole = responses(data, usize::MAX);
    assert_eq!(whole, responses(data, 5));
    assert!(
        whole.iter().flatten().all(|(rank, response)| *rank < 2 && response.len() < 3 * MAX_REQUEST_BYTES)
    );
}

pub(crate) fn corpus() -> Vec<Vec<u8>> {
    let lines = "cmd=init pmi_version=1\ncmd=get_maxes\ncmd=put key=a value=b c\ncmd=get key=a\ncmd=barrier_in\ncmd=finalize\n";
    let frames = [
        "cmd=fullinit;",
        "cmd=info-getnodeattr;key=a;wait=TRUE;",
        "cmd=info-putnodeattr;key=a;value=b;;c;",
        "cmd=kvs-fence;thrid=1;",
    ];
    let frames = frames.map(|frame| format!("{:<6}{frame}", frame.len())).concat();
    vec![lines.into(), format!("cmd=init pmi_version=2\n{frames}").into()]
}
