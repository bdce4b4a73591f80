//! An image archive with one layer, as `docker save` writes it: an OCI image layout, and a manifest.json for older
//! tools that names the same files. `docker load`, `podman load`, `skopeo` and `ctr images import` read it. The same
//! input gives the same bytes.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tar::{Builder, EntryType, Header};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIGURATION: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";

#[derive(Debug, thiserror::Error)]
#[error("image {}: {source}", path.display())]
pub struct Error {
    /// The file that was being read or written.
    path: PathBuf,
    source: io::Error,
}

/// The configuration of the image.
#[derive(Debug, Clone, Default)]
pub struct Config {
    /// Full names of the image with tags, such as `docker.io/library/quorate:0.1.0`.
    pub references: Vec<String>,
    pub entrypoint: Vec<String>,
    /// `uid:gid`; empty means root.
    pub user: String,
    pub environment: Vec<String>,
    /// Empty means `/`.
    pub working_folder: String,
    /// The CPU architecture, `amd64` or `arm64`; empty means that of this binary.
    pub architecture: String,
}

/// The content of the layer.
#[derive(Debug, Clone)]
pub enum Content {
    /// One binary in the root directory, and an empty `/tmp`.
    Program(PathBuf),
    /// A directory that becomes the root directory, with its owners and modes.
    Root(PathBuf),
}

/// Writes the archive. The file appears only when it is complete.
pub fn write(to: &Path, config: &Config, content: &Content) -> Result<(), Error> {
    let layer_path = to.with_extension("layer");
    let part = to.with_extension("part");
    let layer = write_layer(&layer_path, content)?;
    let written = write_archive(&part, config, layer).map_err(at(&part));
    fs::remove_file(&layer_path).map_err(at(&layer_path))?;
    written?;
    fs::rename(&part, to).map_err(at(to))
}

struct Layer {
    file: File,
    bytes: u64,
    sha256: String,
}

fn write_layer(path: &Path, content: &Content) -> Result<Layer, Error> {
    let file = File::options().create(true).truncate(true).read(true).write(true).open(path).map_err(at(path))?;
    let mut builder = Builder::new(Hashing { inner: file, hash: Sha256::new(), bytes: 0 });
    match content {
        Content::Program(program) => append_program(&mut builder, program).map_err(at(program))?,
        Content::Root(root) => append_tree(&mut builder, root, Path::new(""))?,
    }
    let Hashing { mut inner, hash, bytes } = builder.into_inner().map_err(at(path))?;
    inner.seek(SeekFrom::Start(0)).map_err(at(path))?;
    Ok(Layer { file: inner, bytes, sha256: hex::encode(hash.finalize()) })
}

fn append_program(builder: &mut Builder<impl Write>, program: &Path) -> io::Result<()> {
    let mut dir = header(EntryType::Directory, 0o1777, 0);
    builder.append_data(&mut dir, "tmp", io::empty())?;
    let file = File::open(program)?;
    let mut entry = header(EntryType::Regular, 0o755, file.metadata()?.len());
    builder.append_data(&mut entry, program.file_name().unwrap_or_default(), file)
}

/// Appends a directory's entries in the order of their names.
fn append_tree(builder: &mut Builder<impl Write>, root: &Path, below: &Path) -> Result<(), Error> {
    use std::os::unix::fs::MetadataExt;
    let dir = root.join(below);
    let entries = fs::read_dir(&dir).map_err(at(&dir))?.map(|entry| Ok(entry?.file_name()));
    let mut names = entries.collect::<io::Result<Vec<_>>>().map_err(at(&dir))?;
    names.sort();
    for name in names {
        let (path, inside) = (dir.join(&name), below.join(&name));
        let metadata = fs::symlink_metadata(&path).map_err(at(&path))?;
        let kind = metadata.file_type();
        let mode = metadata.mode() & 0o7777;
        let (entry_type, size) = if kind.is_dir() {
            (EntryType::Directory, 0)
        } else if kind.is_symlink() {
            (EntryType::Symlink, 0)
        } else {
            (EntryType::Regular, metadata.len())
        };
        let mut entry = header(entry_type, mode, size);
        entry.set_uid(metadata.uid().into());
        entry.set_gid(metadata.gid().into());
        let appended = match entry_type {
            EntryType::Directory => builder.append_data(&mut entry, &inside, io::empty()),
            EntryType::Symlink => fs::read_link(&path).and_then(|to| builder.append_link(&mut entry, &inside, to)),
            _ => File::open(&path).and_then(|file| builder.append_data(&mut entry, &inside, file)),
        };
        appended.map_err(at(&path))?;
        if kind.is_dir() {
            append_tree(builder, root, &inside)?;
        }
    }
    Ok(())
}

fn write_archive(path: &Path, config: &Config, layer: Layer) -> io::Result<()> {
    let architecture = match config.architecture.as_str() {
        "" if cfg!(target_arch = "aarch64") => "arm64",
        "" => "amd64",
        named => named,
    };
    let configuration = Blob::of(&json!({
        "architecture": architecture,
        "os": "linux",
        "config": {
            "Entrypoint": config.entrypoint,
            "User": config.user,
            "Env": config.environment,
            "WorkingDir": if config.working_folder.is_empty() { "/" } else { &config.working_folder },
        },
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", layer.sha256)]},
        // Podman cannot build on an image without one entry for each layer.
        "history": [{"created_by": "quorate-image"}],
    }))?;
    let manifest = Blob::of(&json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": configuration.descriptor(CONFIGURATION),
        "layers": [descriptor(LAYER, &layer.sha256, layer.bytes)],
    }))?;
    let named = config.references.iter().map(|reference| {
        let mut named = manifest.descriptor(MANIFEST);
        let tag = reference.rsplit(':').next();
        named["annotations"] = json!({"io.containerd.image.name": reference, "org.opencontainers.image.ref.name": tag});
        named
    });
    let index = json!({"schemaVersion": 2, "manifests": named.collect::<Vec<Value>>()});
    let for_docker = json!([
        {"Config": blob_path(&configuration.sha256), "RepoTags": config.references, "Layers": [blob_path(&layer.sha256)]},
    ]);
    let mut builder = Builder::new(io::BufWriter::new(File::create(path)?));
    let mut append = |name: &str, bytes: u64, data: &mut dyn Read| {
        builder.append_data(&mut header(EntryType::Regular, 0o644, bytes), name, data)
    };
    append(&blob_path(&layer.sha256), layer.bytes, &mut io::BufReader::new(layer.file))?;
    for Blob { bytes, sha256 } in [&configuration, &manifest] {
        append(&blob_path(sha256), bytes.len() as u64, &mut bytes.as_slice())?;
    }
    let layout = json!({"imageLayoutVersion": "1.0.0"});
    for (name, value) in [("index.json", index), ("manifest.json", for_docker), ("oci-layout", layout)] {
        let bytes = serde_json::to_vec(&value)?;
        append(name, bytes.len() as u64, &mut bytes.as_slice())?;
    }
    builder.into_inner()?.flush()
}

/// A small file to which others refer by its digest.
struct Blob {
    bytes: Vec<u8>,
    sha256: String,
}

impl Blob {
    fn of(value: &Value) -> io::Result<Blob> {
        let bytes = serde_json::to_vec(value)?;
        let sha256 = hex::encode(Sha256::digest(&bytes));
        Ok(Blob { bytes, sha256 })
    }

    fn descriptor(&self, kind: &str) -> Value {
        descriptor(kind, &self.sha256, self.bytes.len() as u64)
    }
}

fn descriptor(kind: &str, sha256: &str, bytes: u64) -> Value {
    json!({"mediaType": kind, "digest": format!("sha256:{sha256}"), "size": bytes})
}

/// The path of a file with this digest in the archive.
fn blob_path(sha256: &str) -> String {
    format!("blobs/sha256/{sha256}")
}

/// The header has no time, so that equal content gives equal digests.
fn header(kind: EntryType, mode: u32, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size);
    header.set_mtime(0);
    header.set_uid(0);
    header.set_gid(0);
    header
}

/// Hashes and counts the written bytes.
struct Hashing<W> {
    inner: W,
    hash: Sha256,
    bytes: u64,
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(data)?;
        self.hash.update(&data[..written]);
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

pub(crate) fn at(path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error { path, source }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn entries(archive: &Path) -> BTreeMap<String, Vec<u8>> {
        let mut archive = tar::Archive::new(File::open(archive).unwrap());
        let read = |entry: io::Result<tar::Entry<'_, File>>| {
            let mut entry = entry.unwrap();
            let mut bytes = Vec::new();
            entry.read_to_end(&mut bytes).unwrap();
            (entry.path().unwrap().display().to_string(), bytes)
        };
        archive.entries().unwrap().map(read).collect()
    }

    #[test]
    fn both_manifests_lead_to_the_configuration_and_the_layer() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("hello");
        fs::write(&program, "#!/bin/sh\n").unwrap();
        let references = vec!["quorate.local/hello:1".into()];
        let config = Config { references, architecture: "arm64".into(), ..Config::default() };
        let to = dir.path().join("hello.tar");
        write(&to, &config, &Content::Program(program)).unwrap();

        let found = entries(&to);
        let read = |name: &str| -> Value { serde_json::from_slice(&found[name]).unwrap() };
        // The file of a descriptor must have the digest and size that the descriptor names.
        let follow = |descriptor: &Value| -> &Vec<u8> {
            let sha256 = descriptor["digest"].as_str().unwrap().strip_prefix("sha256:").unwrap();
            let bytes = &found[&blob_path(sha256)];
            assert_eq!(
                (hex::encode(Sha256::digest(bytes)), bytes.len() as u64),
                (sha256.into(), descriptor["size"].as_u64().unwrap())
            );
            bytes
        };
        let named = &read("index.json")["manifests"][0];
        assert_eq!(named["annotations"]["io.containerd.image.name"], "quorate.local/hello:1");
        let manifest: Value = serde_json::from_slice(follow(named)).unwrap();
        let configuration: Value = serde_json::from_slice(follow(&manifest["config"])).unwrap();
        follow(&manifest["layers"][0]);
        assert_eq!(configuration["rootfs"]["diff_ids"][0], manifest["layers"][0]["digest"]);
        assert_eq!(configuration["history"].as_array().unwrap().len(), 1);
        assert_eq!(configuration["architecture"], "arm64");

        let for_docker = &read("manifest.json")[0];
        assert_eq!(for_docker["RepoTags"][0], "quorate.local/hello:1");
        assert_eq!(found[for_docker["Config"].as_str().unwrap()], *follow(&manifest["config"]));
        assert_eq!(found[for_docker["Layers"][0].as_str().unwrap()], *follow(&manifest["layers"][0]));
    }

    #[test]
    fn equal_directories_give_equal_archives_regardless_of_timestamps() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        fs::create_dir_all(root.join("usr/bin")).unwrap();
        fs::write(root.join("usr/bin/quorate"), "program").unwrap();
        std::os::unix::fs::symlink("usr/bin", root.join("bin")).unwrap();
        let config = Config { references: vec!["quorate:1".into()], user: "65532:65532".into(), ..Config::default() };
        let archive = |name: &str| {
            let to = dir.path().join(name);
            write(&to, &config, &Content::Root(root.clone())).unwrap();
            fs::read(to).unwrap()
        };
        let first = archive("first.tar");
        let touched = fs::File::options().write(true).open(root.join("usr/bin/quorate")).unwrap();
        touched.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
        assert!(first == archive("second.tar"), "the archives differ");
    }
}
