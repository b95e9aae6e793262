//! Collects an attempt's output files after its last process is gone.
//!
//! The task may have put anything there, and only regular files and harmless links are taken. Anything else is left out
//! and named, so that it costs no other result.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::AsFd;

use grey_agent::{Captured, CapturedFile};
use grey_core::limits::OUTPUT_FILES;
use grey_core::{NoteKind, OutputFile, TaskSpec};
use grey_directory::{MAX_ENTRIES, MAX_FILES, walk_order};
use grey_proof::DIRECTORY_MARK;
use rustix::fs::{AtFlags, FileType, OFlags};

use super::copies::differ;
pub(crate) use super::file::Refusal;
use super::file::{Base, shown, take};
use super::links::{kept_target, needs_directory};
use super::packing::Packer;
use super::places::{Place, keeps_all, patterns, search};
use super::search::{EVERYTHING, Search, Wanted};
use crate::directory::{AttemptDirectory, LACKS_OUTPUTS, OUT, PACKS, WORK};
use crate::inputs::baseline::{Baseline, removed_from_project};
use crate::inputs::overlay::Layers;
use crate::reading::open;

/// The entries of a directory that are read, unless the cluster takes more output files than a result lists.
const ENTRIES: usize = 65_536;
/// How many entries a message names.
const NAMED: usize = 3;

/// The output files of an attempt.
#[derive(Default)]
pub(crate) struct Collected {
    pub(crate) files: Vec<CapturedFile>,
    /// The reason why a pattern has no file, or why the search ended early.
    pub(crate) missing: Option<String>,
    /// The files that the result lacks although they match.
    pub(crate) left_out: Option<(NoteKind, String)>,
    /// The new files that no pattern keeps, the directories that stay behind, and the files that were removed.
    pub(crate) dropped: Vec<(NoteKind, String)>,
    /// Whether a file is left out because the output limit has no room for it.
    pub(crate) is_over_limit: bool,
    pub(crate) changes: Option<Vec<u8>>,
    pub(crate) private: Option<Box<[String]>>,
    /// Whether a file of an untouched directory may be among them. Storing it gives it another name, and so another stamp.
    pub(crate) may_have_inputs: bool,
}

/// A match at its path in the result.
struct Chosen<'a> {
    path: &'a [u8],
    /// The position of its place, and the entry. An empty directory has none.
    source: Option<(usize, &'a Wanted)>,
}

fn is_below(path: &[u8], directory: &[u8]) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.starts_with(b"/"))
}

/// The paths that both places have, each with whether it is a directory with matches in only one of them.
type Clashes<'a> = BTreeMap<&'a [u8], bool>;

/// The new and changed regular files of an attempt, each with the name of its place.
type NewFiles = Vec<(&'static str, Vec<u8>)>;

/// The matches of all places in the order of a walk. A file wins over a directory with the same path, and otherwise
/// `$GREY_OUT` wins over the working directory.
fn choose<'a>(places: &'a [Place<'_>]) -> (Vec<Chosen<'a>>, Clashes<'a>) {
    let (mut chosen, mut clashes) = (Vec::new(), Clashes::new());
    for (number, place) in places.iter().enumerate() {
        chosen.extend(
            place.search.wanted.iter().map(|one| Chosen { path: &one.path, source: Some((number, one)) }),
        );
        chosen.extend(place.search.empty.iter().map(|path| Chosen { path, source: None }));
    }
    chosen.sort_by(|left, right| walk_order(left.path, right.path));
    chosen.dedup_by(|next, kept| {
        let is_inside = kept.source.is_some() && is_below(next.path, kept.path);
        let is_hidden = is_inside || next.path == kept.path;
        if is_hidden {
            clashes.insert(kept.path, is_inside);
        }
        is_hidden
    });
    (chosen, clashes)
}

fn find<'a, 'b>(chosen: &'a [Chosen<'b>], path: &[u8]) -> Option<&'a Chosen<'b>> {
    chosen.get(chosen.binary_search_by(|one| walk_order(one.path, path)).ok()?)
}

/// Names the files that the result lacks because it has another one at their path. Tasks often copy a file to
/// `$GREY_OUT`, which loses nothing.
fn hidden<'a>(
    directory: &AttemptDirectory,
    spec: &TaskSpec,
    chosen: &[Chosen<'a>],
    mut clashes: Clashes<'a>,
    new: &NewFiles,
) -> Vec<(String, Vec<usize>)> {
    // Without a project, a pattern that matches in `$GREY_OUT`, the first place, is not looked up in the second one.
    let kept = new.iter().filter(|(place, _)| *place == WORK).filter_map(|(_, path)| find(chosen, path));
    for one in kept.filter(|one| one.source.is_none_or(|(place, _)| place == 0)) {
        clashes.entry(one.path).or_default();
    }
    let mut left_bytes = spec.output_limit_bytes;
    clashes.retain(|path, is_inside| *is_inside || differ(directory, path, &mut left_bytes));
    let note = |(path, is_inside): (&[u8], bool)| {
        let why = if is_inside {
            "it is a directory in only one of $GREY_OUT and the working directory (the directory is not kept)"
        } else {
            "$GREY_OUT and the working directory have different ones (the one in $GREY_OUT wins)"
        };
        (format!("one {}, because {why}", quoted(path)), Vec::new())
    };
    clashes.into_iter().map(note).collect()
}

/// Drops the files beyond a limit, and says so.
fn keep_at_most(chosen: &mut Vec<Chosen<'_>>, max_files: usize) -> Option<String> {
    if chosen.len() <= max_files {
        return None;
    }
    // Files of earlier patterns go first, so a large directory costs no named file.
    chosen.sort_by_key(|one| {
        one.source.map_or((usize::MAX, None), |(at, one)| (at, one.patterns.iter().min()))
    });
    chosen.truncate(max_files);
    chosen.sort_by(|left, right| walk_order(left.path, right.path));
    Some(format!(
        "more than {max_files} files match the output patterns, and only {max_files} are kept; a task can pack them \
         into an archive"
    ))
}

/// The reasons why entries are missing in a result, each with the positions of its patterns.
type Reasons = Vec<(String, Vec<usize>)>;

/// The fate of the matches of an attempt.
#[derive(Default)]
struct Taken {
    files: Vec<CapturedFile>,
    /// The positions of the patterns that have an entry.
    found: BTreeSet<usize>,
    too_large: Reasons,
    refused: Reasons,
    /// The symlinks that stay behind. They have no data of their own.
    links: Vec<String>,
}

/// Reads the chosen entries, at most `left_bytes` together.
fn take_all(
    directory: &AttemptDirectory,
    spec: &TaskSpec,
    (places, chosen): (&[Place<'_>], &[Chosen<'_>]),
    mut left_bytes: u64,
    is_resumed: bool,
) -> Result<Taken, Refusal> {
    let layers = Layers::of(&directory.path);
    let mut links =
        chosen.iter().filter_map(|one| one.source).filter(|(_, one)| one.kind == FileType::Symlink);
    let keeps_links = links.any(|(at, link)| {
        places.get(at).is_some_and(|place| needs_directory(directory, spec, place, &link.path))
    });
    let mut packer =
        (chosen.len() > OUTPUT_FILES || keeps_links).then(|| Packer::new(directory, PACKS)).transpose()?;
    let mut taken = Taken::default();
    for place in places {
        taken
            .refused
            .extend(place.search.left_out.iter().map(|(why, own)| (why.clone(), place.of_task(own))));
        taken.found.extend(
            place.numbers.iter().zip(&place.search.found).filter(|(_, is)| **is).map(|(number, _)| *number),
        );
    }
    for Chosen { path, source } in chosen {
        let Some((place, wanted)) = source.and_then(|(at, wanted)| Some((places.get(at)?, wanted))) else {
            match &mut packer {
                Some(packer) => packer.directory(path)?,
                None => taken.files.push(directory_mark(path)),
            }
            continue;
        };
        let root = place.search.root.as_fd();
        let patterns = place.of_task(&wanted.patterns);
        if let Some(packer) = packer.as_mut().filter(|_| wanted.kind == FileType::Symlink)
            && let Some(target) = kept_target(directory, spec, root, path)
        {
            packer.link(path, &target)?;
            taken.found.extend(patterns);
            continue;
        }
        let base = Base {
            root,
            path: directory.path.join(place.name),
            names: &place.search.names,
            layers: &layers,
            is_packed: packer.is_some(),
            is_resumed,
            spec,
            copies: (directory, PACKS),
        };
        match take(&base, path, wanted.kind, &mut left_bytes) {
            Ok(Some(file)) => {
                taken.found.extend(patterns);
                match &mut packer {
                    Some(packer) => packer.file(file)?,
                    None => taken.files.push(file),
                }
            }
            Ok(None) => {
                taken.too_large.push((format!("the output `{}` does not fit", shown(path)), patterns))
            }
            // Programs leave their pipes and sockets behind, and symlinks to their logs elsewhere.
            Err(Refusal::Refused(_)) if keeps_all(spec) && wanted.kind != FileType::RegularFile => {
                taken.links.extend((wanted.kind == FileType::Symlink).then(|| quoted(path)));
            }
            Err(Refusal::Refused(why)) => taken.refused.push((why, patterns)),
            Err(other) => return Err(other),
        }
    }
    taken.files.extend(packer.map(Packer::finish).transpose()?.map(|(whole, blobs)| CapturedFile {
        path: OutputFile::WHOLE.to_vec(),
        executable: false,
        content: Captured::Directory(Box::new(whole), blobs),
    }));
    taken.files.sort_unstable_by(|left, right| left.path.cmp(&right.path));
    Ok(taken)
}

/// Takes the files that match a pattern, at most `left_bytes` together. `is_resumed` tells that an earlier worker may
/// have stored them already.
pub(crate) fn collect(
    directory: &AttemptDirectory,
    spec: &TaskSpec,
    baseline: &Baseline,
    left_bytes: u64,
    is_resumed: bool,
) -> Result<Collected, Refusal> {
    let (max_files, max_entries) = match spec.options.large_outputs {
        Some(()) => (MAX_FILES as usize, MAX_ENTRIES as usize),
        None => (OUTPUT_FILES, ENTRIES),
    };
    let unmoved = if keeps_all(spec) { super::strays::gather(directory).err() } else { None };
    let places = search(directory, spec, baseline, max_entries)?;
    let (mut chosen, clashes) = choose(&places);
    let is_unsearched = places.iter().any(|place| !place.is_complete);
    let cut = keep_at_most(&mut chosen, max_files).or_else(|| {
        is_unsearched.then(|| {
            format!("the output patterns cover more than {max_entries} entries, and only these are searched")
        })
    });
    let is_exact = spec.options.output_paths.is_some();
    let Taken { files, found, too_large, refused, links } =
        take_all(directory, spec, (&places, &chosen), left_bytes, is_resumed)?;
    let is_over_limit = !too_large.is_empty();
    let mut left_out = too_large;
    left_out.extend(cut.clone().map(|why| (why, Vec::new())));
    left_out.extend(refused);
    let without_file = spec.outputs.iter().enumerate().find(|(number, _)| !found.contains(number));
    let new =
        if is_exact || keeps_all(spec) { Vec::new() } else { new_files(directory, spec, baseline, &places) };
    let dropped = dropped(&new, &chosen);
    let missing =
        cut.or_else(|| without_file.map(|one| missing(one, &left_out, dropped.as_deref(), directory)));
    let lost = left_out.iter().find(|(_, patterns)| is_exact && !patterns.is_empty());
    let missing = missing.or(lost.map(|(why, _)| why.clone()));
    let removed = removed(directory, spec, baseline);
    let changes = super::changes::list(spec, &places, &removed, chosen.iter().map(|one| one.path));
    let private = super::private::list(directory, spec, &places, chosen.iter().map(|one| one.path));
    let links = (!links.is_empty())
        .then(|| format!("symlinks to other places stay behind: {}", some_of(links.into_iter(), ", ")));
    let notes = [
        (NoteKind::FilesRemoved, named_removals(&removed)),
        // A task that names its outputs has chosen.
        (NoteKind::NewFilesDropped, dropped.filter(|_| patterns(spec).is_empty())),
        (NoteKind::CachesSkipped, stayed_behind(&places)),
        (NoteKind::NewFilesDropped, links),
    ];
    let dropped = notes.into_iter().filter_map(|(kind, text)| Some((kind, text?))).collect();
    left_out.extend(hidden(directory, spec, &chosen, clashes, &new));
    left_out
        .extend(unmoved.map(|error| (format!("a file in `~` or `..` cannot be kept: {error}"), Vec::new())));
    left_out.splice(..0, lost_with_checkpoint(directory).map(|why| (why, Vec::new())));
    let mut sources = chosen.iter().filter_map(|one| one.source);
    let may_have_inputs =
        sources.any(|(_, one)| one.kind == FileType::Symlink || baseline.untouched.has_parent_of(&one.path));
    let left_out = summary(&left_out);
    Ok(Collected { files, missing, left_out, dropped, is_over_limit, changes, private, may_have_inputs })
}

fn summary(left_out: &[(String, Vec<usize>)]) -> Option<(NoteKind, String)> {
    let reasons = some_of(left_out.iter().map(|(why, _)| why.clone()), "; ");
    (!left_out.is_empty()).then(|| (NoteKind::FilesLeftOut, format!("left out: {reasons}")))
}

fn lost_with_checkpoint(directory: &AttemptDirectory) -> Option<String> {
    let note = "the output files of earlier attempts are missing, because the checkpoint did not have them (raise \
                `output_limit` above the size of both, or copy the files into the checkpoint, as a gang must)";
    directory.has(LACKS_OUTPUTS).then(|| note.to_owned())
}

/// The removed entries that the task's outputs would cover.
fn removed(directory: &AttemptDirectory, spec: &TaskSpec, baseline: &Baseline) -> Vec<Vec<u8>> {
    let patterns = patterns(spec);
    let mut paths = removed_from_project(directory, &baseline.untouched);
    paths.retain(|path| patterns.iter().any(|one| *one == EVERYTHING || is_below(path, one.as_bytes())));
    paths
}

/// A removed file that stays, such as the journal of a database, can spoil those that come back.
fn named_removals(removed: &[Vec<u8>]) -> Option<String> {
    let files = Vec::from_iter(removed.iter().filter(|path| !path.ends_with(b"/")));
    let names = some_of(files.iter().map(|path| quoted(path)), ", ");
    (!files.is_empty()).then(|| format!("the task has removed files that stay in your project: {names}"))
}

fn stayed_behind(places: &[Place<'_>]) -> Option<String> {
    let paths: BTreeSet<&Vec<u8>> = places.iter().flat_map(|place| &place.search.rebuildable).collect();
    let names = some_of(paths.iter().map(|path| quoted(path)), ", ");
    (!paths.is_empty()).then(|| format!("caches and environments stay behind unless you name them: {names}"))
}

/// The start of a path, for a note that has several.
fn quoted(path: &[u8]) -> String {
    format!("`{}`", shown(path.get(..80).unwrap_or(path)))
}

/// The size of the files in `$GREY_OUT` that match a pattern, while the task may still change them; `None` if it is
/// unknown.
pub(crate) fn size_bytes(directory: &AttemptDirectory, spec: &TaskSpec) -> Option<u64> {
    let root = open(directory.descriptor(), OUT.as_bytes(), OFlags::DIRECTORY).ok()?;
    let mut search = Search::new(root, &patterns(spec), None);
    search.walk(ENTRIES).ok()?;
    let sizes =
        search.wanted.iter().filter(|wanted| wanted.kind == FileType::RegularFile).filter_map(|wanted| {
            let stat =
                rustix::fs::statat(&search.root, wanted.path.as_slice(), AtFlags::SYMLINK_NOFOLLOW).ok()?;
            u64::try_from(stat.st_size).ok()
        });
    Some(sizes.fold(0, u64::saturating_add))
}

fn directory_mark(path: &[u8]) -> CapturedFile {
    let path = [path, b"/", DIRECTORY_MARK.as_bytes()].concat();
    CapturedFile { path, executable: false, content: Captured::Inline(Vec::new()) }
}

/// The first texts, and the number of the others.
fn some_of(texts: impl ExactSizeIterator<Item = String>, separator: &str) -> String {
    let more = texts.len().checked_sub(NAMED).filter(|more| *more > 0).map(|more| format!("{more} more"));
    texts.take(NAMED).chain(more).collect::<Vec<_>>().join(separator)
}

/// Why a pattern has no file, as far as it is known.
fn missing(
    (number, text): (usize, &String),
    left_out: &[(String, Vec<usize>)],
    dropped: Option<&str>,
    directory: &AttemptDirectory,
) -> String {
    if let Some((why, _)) = left_out.iter().find(|(_, patterns)| patterns.contains(&number)) {
        return why.clone();
    }
    let none =
        format!("no file matches the pattern `{text}` in $GREY_OUT, and no new one in the working directory");
    // A directory that cannot be read belongs to no pattern, and may have the file.
    match left_out.iter().find(|(_, patterns)| patterns.is_empty()) {
        Some((why, _)) => format!("{none}; {why}"),
        None if open(directory.descriptor(), format!("{WORK}/{text}").as_bytes(), OFlags::empty())
            .is_ok() =>
        {
            format!("{none}: the input of that name has not changed")
        }
        // The names of the files that the task did write show a misspelt pattern.
        None => dropped.map(|dropped| format!("{none}; {dropped}")).unwrap_or(none),
    }
}

fn new_files(
    directory: &AttemptDirectory,
    spec: &TaskSpec,
    baseline: &Baseline,
    places: &[Place<'_>],
) -> NewFiles {
    let mut new = Vec::new();
    for (name, baseline) in [(OUT, None), (WORK, Some(baseline))] {
        let mut add = |search: &Search<'_>| {
            let files = search.wanted.iter().filter(|one| one.kind == FileType::RegularFile);
            new.extend(files.map(|one| (name, one.path.clone())));
        };
        // The search for the outputs of a project is usually this very one.
        let is_same = |place: &&Place<'_>| place.name == name && place.search.skips_rebuildable;
        if let Some(place) = places.iter().find(is_same).filter(|_| patterns(spec) == [EVERYTHING]) {
            add(&place.search);
        } else if let Ok(root) = open(directory.descriptor(), name.as_bytes(), OFlags::DIRECTORY) {
            let mut search = Search::new(root, &[EVERYTHING], baseline);
            (search.skips_rebuildable, search.trusts_stamps) = (true, true);
            // A part of the files is enough for a note.
            drop(search.walk(ENTRIES));
            add(&search);
        }
    }
    new
}

/// Names the new and changed files that are not kept. Dotfiles and Python's caches are nobody's results.
fn dropped(new: &NewFiles, kept: &[Chosen<'_>]) -> Option<String> {
    let is_cache = |path: &[u8]| {
        path.split(|byte| *byte == b'/').any(|name| name.starts_with(b".") || name == b"__pycache__")
    };
    let all = new.iter().map(|(_, path)| path.as_slice());
    let paths: BTreeSet<&[u8]> = all.filter(|path| !is_cache(path) && find(kept, path).is_none()).collect();
    let names = some_of(paths.iter().map(|path| quoted(path)), ", ");
    (!paths.is_empty()).then(|| format!("new files were dropped: {names}; `--out` or `outputs` keeps them"))
}
