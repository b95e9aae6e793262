//! Inputs that change, although their size and their time stay.

use std::fs::File;
use std::os::fd::AsRawFd;

use grey_testkit::RunsGrey;
use grey_testkit::user::User;
use grey_testkit::{Home, wait_until};

const LARGE_BYTES: usize = 1 << 20;

fn records(home: &Home) -> usize {
    let records = std::fs::read_dir(home.path(".cache/grey/digests"));
    records.into_iter().flatten().filter(|record| record.as_ref().unwrap().file_name() != "swept").count()
}

#[test]
fn input_with_the_same_size_and_time_is_read_again() {
    let home = Home::new();
    let script = "mkdir -p p; for v in 1 2; do
        printf $v > p/small; { printf $v; head -c 1000000 /dev/zero; } > p/large; touch -d 2020-01-01 p/*
        grey run -q -- true; grey run -q --project p -- head -qc1 small large; done";
    assert_eq!(home.runs(script), "1122");
}

#[test]
fn input_that_is_written_through_a_memory_map_is_read_again() {
    let home = Home::new();
    for (name, length) in [("p/large", LARGE_BYTES), ("p/small", 100)] {
        home.writes(name, vec![0; length]);
        let file = File::options().read(true).write(true).open(home.path(name)).unwrap();
        let run =
            || home.runs(&format!("grey run -q -- true; grey run -q --project p -- head -c1 {}", &name[2..]));
        #[allow(unsafe_code, reason = "no library of the tests maps files")]
        // SAFETY: the map is new, has at least 1 byte, and is used only until it is removed.
        unsafe {
            let access = libc::PROT_READ | libc::PROT_WRITE;
            let map = libc::mmap(std::ptr::null_mut(), length, access, libc::MAP_SHARED, file.as_raw_fd(), 0);
            assert_ne!(map, libc::MAP_FAILED);
            for letter in ["A", "B"] {
                map.cast::<u8>().write_volatile(letter.as_bytes()[0]);
                assert_eq!(run(), letter);
            }
            map.cast::<u8>().write_volatile(b'C');
            libc::munmap(map, length);
        }
        drop(file);
        assert_eq!(run(), "C");
    }
}

#[test]
fn rehash_ignores_and_replaces_a_wrong_record() {
    // Nothing is remembered about files in memory, where the temporary directory may be.
    let folder = tempfile::tempdir_in(grey_testkit::target_directory()).unwrap();
    let (home, input) = (Home::new(), folder.path().join("input"));
    std::fs::write(&input, vec![b'1'; LARGE_BYTES]).unwrap();
    let run = |options: &str| {
        home.runs(&format!("grey run -q {options} --in {} -- head -c1 input", input.display()))
    };
    wait_until("the digest is remembered", || run("") == "1" && records(&home) == 1);
    // Given: a record that names another stored file, as after a change that no stamp shows.
    let other = vec![b'2'; LARGE_BYTES];
    home.writes("other", &other);
    home.runs("XDG_CACHE_HOME=$PWD/elsewhere grey run --in other -- true");
    let record = [&grey_proof::Digest::of(&other).0[..], &(LARGE_BYTES as u64).to_le_bytes()].concat();
    for entry in std::fs::read_dir(home.path(".cache/grey/digests")).unwrap() {
        std::fs::write(entry.unwrap().path(), [&grey_proof::Digest::of(&record).0[..], &record].concat())
            .unwrap();
    }
    assert_eq!([run(""), run("--rehash"), run("")], ["2", "1", "1"]);
}
