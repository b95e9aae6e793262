//! The binaries that can be copied to hosts.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use grey_client::error::Error;
use grey_proof::Digest;

/// The numbers of machines in an ELF header, with the names that `uname -m` has for them.
const MACHINES: [(u16, &str); 5] =
    [(21, "ppc64le"), (62, "x86_64"), (183, "aarch64"), (243, "riscv64"), (258, "loongarch64")];

pub(crate) struct Binary {
    pub(crate) path: PathBuf,
    pub(crate) architecture: &'static str,
    pub(crate) digest: Digest,
}

fn architecture(header: &[u8; 20]) -> Option<&'static str> {
    let [0x7f, b'E', b'L', b'F', .., low, high] = *header else { return None };
    MACHINES.iter().find(|(number, _)| *number == u16::from_le_bytes([low, high])).map(|(_, name)| *name)
}

impl Binary {
    fn at(path: &Path) -> Result<Binary, Error> {
        let unreadable = |error| Error::io("read", path.display(), &error);
        let mut header = [0; 20];
        let is_long = File::open(path).map_err(unreadable)?.read_exact(&mut header).is_ok();
        let architecture = architecture(&header).filter(|_| is_long).ok_or_else(|| {
            Error::usage(format!("{} is not a program for Linux", path.display()))
                .hint("give --binary the full build of `grey` for Linux")
        })?;
        Ok(Binary {
            path: path.to_owned(),
            architecture,
            digest: grey_inputs::digest_of_file(path).map_err(unreadable)?,
        })
    }

    /// The given binaries, followed by this one if it can run nodes.
    pub(crate) fn all(given: &[PathBuf]) -> Result<Vec<Binary>, Error> {
        let mut all = given.iter().map(|path| Binary::at(path)).collect::<Result<Vec<_>, _>>()?;
        if cfg!(feature = "hosting") && all.iter().all(|one| one.architecture != std::env::consts::ARCH) {
            all.push(Binary::at(
                &std::env::current_exe().map_err(|error| Error::io("find", "this program", &error))?,
            )?);
        }
        Ok(all)
    }
}
