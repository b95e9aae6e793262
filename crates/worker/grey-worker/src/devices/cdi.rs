//! Device nodes and driver files of devices, as the files of the Container Device Interface (CDI) declare them.
//!
//! Vendors' tools write these files. Grey applies device nodes, mounts and variables, and runs no hooks: they are
//! programs that change a container as root.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

use grey_agent::{Execution, ShownDevice, ShownFile};
use grey_core::GPU;
use grey_node::error::GatherError;
use grey_node::spawn::spawn_blocking;
use serde::Deserialize;

use super::gpus::Gpus;
use super::selection::{Gpu, is_uuid};

/// The directories that vendors write to. A later one takes precedence.
const DIRECTORIES: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];
/// The node of AMD's compute driver, and the directory in which ROCm finds its GPUs. CDI files name only the node.
const KFD_NODE: &str = "/dev/kfd";
const KFD_TOPOLOGY: &str = "/sys/devices/virtual/kfd";
const LIBRARIES_VARIABLE: &str = "LD_LIBRARY_PATH";
/// The largest file, in bytes, and the most files of a directory.
const MAX_FILE_BYTES: u64 = 4 * 1024 * 1024;
const MAX_FILES: usize = 256;

/// The directories in which files about devices are, from those that an operator has set.
pub(crate) fn directories(own: &[PathBuf]) -> Arc<[PathBuf]> {
    if own.is_empty() { DIRECTORIES.iter().map(PathBuf::from).collect() } else { own.into() }
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Specification {
    /// Vendor and class, such as `nvidia.com/gpu`.
    kind: String,
    #[serde(default)]
    devices: Vec<Device>,
    /// Edits for each of its devices.
    #[serde(default)]
    container_edits: Edits,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Device {
    name: String,
    #[serde(default)]
    container_edits: Edits,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Edits {
    env: Vec<String>,
    device_nodes: Vec<Node>,
    mounts: Vec<Mount>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Node {
    path: PathBuf,
    host_path: Option<PathBuf>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Mount {
    host_path: PathBuf,
    container_path: PathBuf,
}

/// Variables, nodes and files for the devices of an attempt.
#[derive(Debug, Default)]
pub(crate) struct Declared {
    pub(crate) environment: Vec<(String, String)>,
    pub(crate) devices: Vec<ShownDevice>,
    pub(crate) files: Vec<ShownFile>,
}

impl Declared {
    /// The directories of the drivers' libraries, each once. A hook would make them known to the loader of an image.
    pub(crate) fn library_directories(&self) -> BTreeSet<&str> {
        let is_library = |name: &str| name.ends_with(".so") || name.contains(".so.");
        let places = self.files.iter().filter_map(|file| file.place.to_str()?.rsplit_once('/'));
        places.filter(|(_, name)| is_library(name)).map(|(directory, _)| directory).collect()
    }
}

fn read(path: &Path) -> Result<Specification, String> {
    let mut text = String::new();
    let file = File::open(path).map_err(|error| error.to_string())?;
    file.take(MAX_FILE_BYTES).read_to_string(&mut text).map_err(|error| error.to_string())?;
    // JSON is YAML, too.
    serde_saphyr::from_str(&text).map_err(|error| error.without_snippet().render())
}

/// The specifications in some directories. An invalid file is logged and ignored, as other programs do.
fn specifications(directories: &[PathBuf]) -> Vec<Specification> {
    let mut found = Vec::new();
    for directory in directories {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        let is_specification = |path: &PathBuf| {
            path.extension()
                .is_some_and(|extension| ["json", "yaml", "yml"].iter().any(|known| extension == *known))
        };
        let mut paths: Vec<PathBuf> =
            entries.map(|entry| entry.path()).filter(is_specification).take(MAX_FILES).collect();
        paths.sort();
        for path in paths {
            match read(&path) {
                Ok(specification) => found.push(specification),
                Err(error) => tracing::warn!(path = %path.display(), error, "a CDI file is invalid"),
            }
        }
    }
    found
}

/// Whether a device of a file is this GPU. Numbers count only where nothing better is known, because they change with
/// the hardware and within a cgroup.
fn is_gpu(device: &Device, gpu: &Gpu, has_uuids: bool) -> bool {
    if let Some(own) = &gpu.render_node {
        let nodes = device
            .container_edits
            .device_nodes
            .iter()
            .map(|node| node.host_path.as_ref().unwrap_or(&node.path));
        nodes.filter(|path| path.to_string_lossy().starts_with("/dev/dri/renderD")).eq([own])
    } else if has_uuids && is_uuid(&gpu.uuid) {
        // A worker with counted GPUs may know only the beginning.
        device.name.starts_with(&gpu.uuid)
    } else {
        device.name == gpu.index || device.name == gpu.uuid
    }
}

/// The edits for the worker's device with this number, from the last file that declares it.
fn edits_of<'a>(
    files: &[&'a Specification],
    (kind, number): (&str, u32),
    gpus: &Gpus,
) -> Result<[&'a Edits; 2], GatherError> {
    let mut all = files.iter().rev().flat_map(|&file| file.devices.iter().map(move |device| (file, device)));
    let (found, name) = if kind == GPU {
        let gpu = gpus.get(number).ok_or_else(|| {
            GatherError::Absent(
                "this worker offers more GPUs than it may use; lower its `--device gpu`".to_owned(),
            )
        })?;
        let has_uuids = all.clone().any(|(_, device)| is_uuid(&device.name));
        let name = if gpu.uuid.is_empty() { &gpu.index } else { &gpu.uuid };
        (all.find(|(_, device)| is_gpu(device, gpu, has_uuids)), name.clone())
    } else {
        let name = number.to_string();
        (all.find(|(_, device)| device.name == name), name)
    };
    found.map(|(file, device)| [&file.container_edits, &device.container_edits]).ok_or_else(|| {
        GatherError::Absent(format!(
            "the CDI files of this worker declare no device {name} of the kind `{kind}`; generate them again"
        ))
    })
}

/// Finds the nodes and files of an attempt's devices. A kind that no file declares has none.
fn find(
    directories: &[PathBuf],
    gpus: &Gpus,
    devices: &[(String, Vec<u32>)],
) -> Result<Declared, GatherError> {
    let mut declared = Declared::default();
    let specifications = specifications(directories);
    let mut edits: Vec<&Edits> = Vec::new();
    for (kind, numbers) in devices {
        let of_kind: Vec<&Specification> =
            specifications.iter().filter(|one| one.kind.rsplit('/').next() == Some(kind)).collect();
        let vendors: BTreeSet<&str> = of_kind.iter().map(|one| one.kind.as_str()).collect();
        if vendors.len() > 1 {
            let vendors = vendors.into_iter().collect::<Vec<_>>().join(" and ");
            return Err(GatherError::Absent(format!(
                "the CDI files of this worker declare {vendors}; keep those of one"
            )));
        }
        if of_kind.is_empty() {
            if kind == GPU {
                static WARNING: Once = Once::new();
                WARNING.call_once(|| {
                    tracing::warn!("no CDI file declares GPUs, so tasks at the level `full` see none")
                });
            }
            continue;
        }
        for number in numbers {
            edits.extend(edits_of(&of_kind, (kind, *number), gpus)?);
        }
    }
    apply(&edits, &mut declared);
    if let Some(absent) = declared.devices.iter().find(|device| !device.source.exists()) {
        let node = absent.source.display();
        return Err(GatherError::Absent(format!(
            "the CDI files of this worker name the device node {node}, which does not exist"
        )));
    }
    Ok(declared)
}

/// The device nodes of all GPUs of the machine, and those that each GPU of the worker needs.
#[derive(Debug, Default)]
pub(crate) struct GpuNodes {
    all: BTreeSet<PathBuf>,
    by_number: Vec<BTreeSet<PathBuf>>,
}

impl GpuNodes {
    /// # Errors
    /// The files do not declare one of the GPUs.
    pub(super) fn find(
        own_directories: &[PathBuf],
        gpus: &Gpus,
        count: u32,
    ) -> Result<GpuNodes, GatherError> {
        let specifications = specifications(&directories(own_directories));
        let files =
            Vec::from_iter(specifications.iter().filter(|one| one.kind.rsplit('/').next() == Some(GPU)));
        let nodes = |edits: &Edits| {
            let paths = edits.device_nodes.iter().map(|node| node.host_path.as_ref().unwrap_or(&node.path));
            Vec::from_iter(paths.filter_map(|path| path.canonicalize().ok()))
        };
        let devices = files.iter().flat_map(|file| &file.devices);
        let of_number =
            |number| Ok(edits_of(&files, (GPU, number), gpus)?.into_iter().flat_map(nodes).collect());
        Ok(GpuNodes {
            all: devices.flat_map(|device| nodes(&device.container_edits)).collect(),
            by_number: (0..count).map(of_number).collect::<Result<_, GatherError>>()?,
        })
    }

    /// The nodes that a task with these GPUs does not need.
    pub(super) fn except(&self, numbers: &[u32]) -> Vec<PathBuf> {
        let own = Vec::from_iter(numbers.iter().filter_map(|number| self.by_number.get(*number as usize)));
        self.all.iter().filter(|node| !own.iter().any(|own| own.contains(*node))).cloned().collect()
    }
}

fn apply(edits: &[&Edits], declared: &mut Declared) {
    let (mut devices, mut files, mut environment) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    for edits in edits {
        for node in &edits.device_nodes {
            devices.insert(node.path.clone(), node.host_path.clone().unwrap_or_else(|| node.path.clone()));
        }
        for mount in &edits.mounts {
            files.insert(mount.container_path.clone(), mount.host_path.clone());
        }
        let variables = edits.env.iter().filter_map(|text| text.split_once('='));
        environment.extend(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
    if devices.contains_key(Path::new(KFD_NODE)) {
        files.insert(KFD_TOPOLOGY.into(), KFD_TOPOLOGY.into());
    }
    declared.devices = devices.into_iter().map(|(place, source)| ShownDevice { source, place }).collect();
    declared.files = files.into_iter().map(|(place, source)| ShownFile { source, place }).collect();
    declared.environment = environment.into_iter().collect();
}

/// Adds device nodes, driver files and variables of an attempt's devices, as files of this machine declare them.
pub(crate) async fn add_devices(
    directories: &Arc<[PathBuf]>,
    gpus: &Arc<Gpus>,
    execution: &mut Execution,
    devices: Vec<(String, Vec<u32>)>,
) -> Result<(), GatherError> {
    if devices.is_empty() {
        return Ok(());
    }
    let (directories, gpus) = (directories.clone(), gpus.clone());
    let found = spawn_blocking(move || find(&directories, &gpus, &devices)).await;
    let found = found.map_err(|error| GatherError::Failed(error.to_string()))??;
    let has_image = execution.surroundings.trees.iter().any(|tree| tree.place == Path::new("/"));
    let libraries = Vec::from_iter(found.library_directories()).join(":");
    (execution.surroundings.devices, execution.surroundings.files) = (found.devices, found.files);
    let environment = &mut Arc::make_mut(&mut execution.spec).environment;
    for (name, value) in found.environment {
        if environment.iter().all(|(own, _)| *own != name) {
            environment.push((name, value));
        }
    }
    // The loader of an image may search other directories than the worker's.
    if has_image && !libraries.is_empty() {
        match environment.iter_mut().find(|(name, _)| name == LIBRARIES_VARIABLE) {
            Some((_, own)) if own.is_empty() => *own = libraries,
            Some((_, own)) => *own = format!("{own}:{libraries}"),
            None => environment.push((LIBRARIES_VARIABLE.to_owned(), libraries)),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::gpus::Visible;
    use super::*;

    const GPUS: &str = r#"
cdiVersion: "0.6.0"
kind: example.com/gpu
containerEdits:
  env: ["DRIVER=1"]
  deviceNodes: [{ path: /dev/control, hostPath: /dev/null }]
  mounts: [{ hostPath: /lib/driver.so.1, containerPath: /usr/lib/driver.so.1, options: [ro] }]
  hooks: [{ hookName: createContainer, path: /bin/false }]
devices:
  - name: "0"
    containerEdits: { deviceNodes: [{ path: /dev/gpu0, hostPath: /dev/zero, type: c, major: 1, minor: 5 }] }
  - name: "1"
    containerEdits: { deviceNodes: [{ path: /dev/full }] }
  - name: "3"
    containerEdits: { deviceNodes: [{ path: /dev/absent }] }
"#;

    fn found(files: &[(&str, &str)], devices: &[(&str, &[u32])]) -> Result<Declared, GatherError> {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in files {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        let devices: Vec<_> =
            devices.iter().map(|(kind, numbers)| ((*kind).to_owned(), numbers.to_vec())).collect();
        find(&[directory.path().to_owned()], &Gpus::counted(4, &Visible::default()), &devices)
    }

    #[test]
    fn attempt_gets_the_nodes_and_files_of_its_own_devices() {
        let declared = found(&[("a.yaml", GPUS)], &[("gpu", &[0]), ("fpga", &[0])]).unwrap();
        let places: Vec<&Path> = declared.devices.iter().map(|device| device.place.as_path()).collect();
        assert_eq!(places, [Path::new("/dev/control"), Path::new("/dev/gpu0")]);
        assert_eq!(declared.devices[1].source, Path::new("/dev/zero"));
        assert_eq!(declared.files[0].source, Path::new("/lib/driver.so.1"));
        assert_eq!(declared.environment, [("DRIVER".to_owned(), "1".to_owned())]);
    }

    #[test]
    fn amd_gpu_is_the_device_with_its_render_node_and_no_other() {
        let gpu = Gpu { render_node: Some("/dev/dri/renderD136".into()), ..Gpu::numbered(0) };
        let is = |name: &str, minors: &[u32]| {
            let paths =
                minors.iter().map(|minor| format!("/dev/dri/renderD{minor}")).chain([KFD_NODE.to_owned()]);
            let device_nodes = paths.map(|path| Node { path: path.into(), host_path: None }).collect();
            let container_edits = Edits { device_nodes, ..Edits::default() };
            is_gpu(&Device { name: name.to_owned(), container_edits }, &gpu, false)
        };
        assert_eq!([is("0", &[128]), is("1", &[136]), is("all", &[128, 136])], [false, true, false]);
    }

    #[test]
    fn attempt_with_an_amd_gpu_sees_the_topology_of_its_driver() {
        let amd = GPUS.replace("/dev/control", KFD_NODE);
        let sees = |text: &str| {
            let declared = found(&[("a.yaml", text)], &[("gpu", &[0])]).unwrap();
            declared.files.iter().any(|file| file.place == Path::new(KFD_TOPOLOGY))
        };
        assert_eq!((sees(&amd), sees(GPUS)), (true, false));
    }

    #[test]
    fn invalid_files_are_ignored_and_missing_devices_are_named() {
        let files = [("a.yaml", GPUS), ("b.json", "{"), ("c.txt", "kind")];
        assert!(found(&files, &[("gpu", &[1])]).is_ok());
        let error = found(&files, &[("gpu", &[0, 2])]).unwrap_err().to_string();
        assert!(error.contains("no device 2"), "{error}");
        let error = found(&files, &[("gpu", &[3])]).unwrap_err().to_string();
        assert!(error.contains("/dev/absent, which does not exist"), "{error}");
        let other = GPUS.replace("example.com", "example.org");
        let error = found(&[("a.yaml", GPUS), ("b.yaml", &other)], &[("gpu", &[0])]).unwrap_err().to_string();
        assert!(error.contains("example.com/gpu and example.org/gpu"), "{error}");
    }
}
