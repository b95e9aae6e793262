//! Writes a layer in parts: some archives for each package, and an index of them. The parts of a package depend only on
//! its files, so layers share them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use grey_directory::{Blob, Index};
use grey_image_manifest::layer::LayerManifest;
use grey_proof::StreamDigest;

use super::files::{self, Entry, EntryKind};
use super::groups::{self, Groups, UNOWNED};
use super::identities::Identities;
use super::parallel::in_parallel;
use super::summary::{Part, StoredGroup, Summary};
use super::{bytecode, skeletons};
use crate::error::EnvironmentError;
use crate::layer::Packer;
use crate::recipe::Recipe;
use crate::step::{LAYER_INDEX, PARTS_DIRECTORY, PARTS_FILE, Report};
use crate::text;
use crate::tools::{BuildTask, write};

/// A part that is being written.
struct PartFile {
    file: BufWriter<File>,
    digest: StreamDigest,
}

impl Write for PartFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_all(bytes)?;
        self.digest.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl PartFile {
    fn part(self) -> Part {
        let (size_bytes, digest) = self.digest.finish();
        Part { digest, size_bytes }
    }
}

struct Writer<'a> {
    /// The directory of the parts.
    directory: PathBuf,
    prefix: &'a str,
}

impl Writer<'_> {
    fn begin(&self, name: &str) -> Result<Packer<PartFile>, EnvironmentError> {
        let path = self.directory.join(name);
        let file = File::create(&path).map_err(EnvironmentError::io(&path))?;
        let file = PartFile { file: BufWriter::with_capacity(1 << 20, file), digest: StreamDigest::new() };
        Ok(Packer::relocating(file, self.prefix))
    }

    /// Writes entries of the tree at `top`. Without any, there is no part.
    fn part(&self, name: &str, top: &Path, entries: &[&Entry]) -> Result<Option<Part>, EnvironmentError> {
        if entries.is_empty() {
            return Ok(None);
        }
        let mut packer = self.begin(name)?;
        add(&mut packer, top, entries)?;
        let (file, _, _) = packer.finish_part().map_err(EnvironmentError::io(&self.directory))?;
        Ok(Some(file.part()))
    }

    /// Writes the files of a group, unless the earlier build has the same. Returns whether it has written them.
    fn group(
        &self,
        number: usize,
        entries: &[Entry],
        earlier: Option<&StoredGroup>,
    ) -> Result<(StoredGroup, bool), EnvironmentError> {
        let top = Path::new(self.prefix);
        let mut search = Packer::new(io::sink(), self.prefix);
        add(&mut search, top, &Vec::from_iter(entries))?;
        let (_, text_files, binary_files) = search.finish_part().map_err(EnvironmentError::io(top))?;
        let with_prefix = BTreeSet::from_iter(text_files.iter().chain(&binary_files));
        let (prefixed, plain): (Vec<_>, Vec<_>) =
            entries.iter().partition(|entry| with_prefix.contains(&entry.path));
        let mut files = Vec::new();
        let mut written = Vec::new();
        for (name, entries) in [(format!("{number}.tar"), plain), (format!("{number}-prefix.tar"), prefixed)]
        {
            if let Some(part) = self.part(&name, top, &entries)? {
                files.push(part);
                written.push(self.directory.join(name));
            }
        }
        let Some(same) = earlier.filter(|earlier| earlier.files == files) else {
            return Ok((StoredGroup { files, text_files, binary_files, ..StoredGroup::default() }, true));
        };
        for file in written {
            fs::remove_file(&file).map_err(EnvironmentError::io(&file))?;
        }
        Ok((StoredGroup { skeleton: None, ..same.clone() }, false))
    }
}

fn add(packer: &mut Packer<impl Write>, top: &Path, entries: &[&Entry]) -> Result<(), EnvironmentError> {
    for Entry { path, kind } in entries {
        let place = top.join(path);
        match kind {
            EntryKind::File | EntryKind::EmptyFile => packer.file(path, &place)?,
            EntryKind::EmptyDirectory => packer.directory(path)?,
            EntryKind::Symlink => {
                let target = fs::read_link(&place).map_err(EnvironmentError::io(&place))?;
                packer.symlink(path, &target.to_string_lossy())?;
            }
        }
    }
    Ok(())
}

/// Writes the parts that the `earlier` build lacks, the index of all, and their description.
pub(super) fn pack(
    task: &BuildTask,
    recipe: &Recipe,
    manifest: LayerManifest,
    (earlier, is_in_order): (&Summary, bool),
    report: &mut Report,
) -> Result<(), EnvironmentError> {
    let prefix = manifest.prefix.clone();
    let writer = Writer { directory: task.out.join(PARTS_DIRECTORY), prefix: &prefix };
    fs::create_dir_all(&writer.directory).map_err(EnvironmentError::io(&writer.directory))?;
    let groups = groups::of_prefix(Path::new(&prefix))?;
    if !is_in_order && let Some(path) = groups.overlapping.values().next() {
        return Err(EnvironmentError::Overlap(path.clone()));
    }
    let reusable = (earlier.python == report.python).then_some(&earlier.groups);
    let mut stored = write_groups(task, &writer, &groups, reusable)?;
    add_skeletons(task, recipe, Path::new(&prefix), &groups, report, &mut stored)?;
    keep_earlier(&groups, earlier, report, &mut stored)?;

    let mut manifest = LayerManifest { architecture: Some(std::env::consts::ARCH.to_owned()), ..manifest };
    let mut parts = Vec::new();
    for group in stored.values() {
        manifest.text_files.extend(group.text_files.iter().cloned());
        manifest.binary_files.extend(group.binary_files.iter().cloned());
        parts.extend(group.files.iter().chain(&group.bytecode));
    }
    parts.push(writer.begin("manifest.tar")?.finish(manifest)?.part());
    report.parts_bytes = Some(parts.iter().map(|part| part.size_bytes).sum());
    let files = parts.into_iter().map(|Part { digest, size_bytes }| Blob { digest, size_bytes }).collect();
    write(&task.out.join(LAYER_INDEX), Index { packs: Vec::new(), files }.encode())?;
    write(&task.out.join(PARTS_FILE), text::json(&Summary { python: report.python.clone(), groups: stored })?)
}

fn write_groups(
    task: &BuildTask,
    writer: &Writer<'_>,
    groups: &Groups,
    reusable: Option<&BTreeMap<String, StoredGroup>>,
) -> Result<BTreeMap<String, StoredGroup>, EnvironmentError> {
    let numbered = Vec::from_iter(groups.entries.iter().enumerate());
    let written = in_parallel(&numbered, |(number, (name, entries))| {
        writer.group(*number, entries, reusable.and_then(|groups| groups.get(*name)))
    })?;
    let mut to_compile: Vec<&[Entry]> = Vec::new();
    for (entries, (_, is_new)) in groups.entries.values().zip(&written) {
        to_compile.push(if *is_new { entries } else { &[] });
    }
    let directories = bytecode::compile(task, Path::new(writer.prefix), &to_compile)?;
    let compiled = in_parallel(&Vec::from_iter(directories.iter().enumerate()), |(number, directory)| {
        let entries = files::entries(directory, |_| true)?;
        writer.part(&format!("{number}-bytecode.tar"), directory, &Vec::from_iter(&entries))
    })?;
    let mut stored = BTreeMap::new();
    for ((name, (mut group, _)), bytecode) in groups.entries.keys().zip(written).zip(compiled) {
        group.bytecode = group.bytecode.or(bytecode);
        stored.insert(name.clone(), group);
    }
    Ok(stored)
}

/// Lets the next build keep the packages that this one has installed.
fn add_skeletons(
    task: &BuildTask,
    recipe: &Recipe,
    prefix: &Path,
    groups: &Groups,
    report: &Report,
    stored: &mut BTreeMap<String, StoredGroup>,
) -> Result<(), EnvironmentError> {
    let identities = Identities::read(task, recipe, prefix, report.python.as_deref().unwrap_or_default())?;
    let Some((identities, site)) = identities.zip(files::site_packages(prefix)?) else { return Ok(()) };
    for ((name, group), entries) in stored.iter_mut().zip(groups.entries.values()) {
        let record = site.join(name);
        if !name.starts_with(UNOWNED) && !groups.overlapping.contains_key(name) && record.is_dir() {
            group.skeleton = skeletons::of_package(&record, entries, &identities, report);
        }
    }
    Ok(())
}

/// Adds the packages of which the tool has left the skeleton. Fails if installing them could have given other files.
fn keep_earlier(
    groups: &Groups,
    earlier: &Summary,
    report: &mut Report,
    stored: &mut BTreeMap<String, StoredGroup>,
) -> Result<(), EnvironmentError> {
    if groups.skeletons.is_empty() {
        return Ok(());
    }
    // Such files may have come with a package that is now a skeleton.
    for (name, group) in earlier.groups.iter().filter(|(name, _)| name.starts_with(UNOWNED)) {
        if stored.get(name).is_none_or(|now| now.files != group.files) {
            return Err(EnvironmentError::Unsupported(format!(
                "the files in `.{name}` that belong to no package have changed"
            )));
        }
    }
    let installed = groups.entries.values().flatten().map(|entry| (entry.path.as_str(), entry.kind));
    let installed = BTreeMap::from_iter(installed);
    for (name, group) in earlier.groups.iter().filter(|(name, _)| groups.skeletons.contains(*name)) {
        let Some(skeleton) = &group.skeleton else { continue };
        for (path, is_empty) in &skeleton.paths {
            if installed.get(path.as_str()).is_some_and(|kind| !is_empty || *kind != EntryKind::EmptyFile) {
                return Err(EnvironmentError::Overlap(path.clone()));
            }
        }
        if skeleton.is_built {
            let built = report.built.get_or_insert_default();
            built.extend(skeletons::package_of(name));
            built.sort();
        }
        stored.insert(name.clone(), group.clone());
    }
    Ok(())
}
