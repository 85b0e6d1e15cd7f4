//! Writes an OCI image layout as a tar file. It also gets Docker's `manifest.json`, which `docker load` needs before version 25.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::package::ReleaseMetadata;
use crate::run;

const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

/// The owner of all files of a layer, as user and group id.
#[derive(Clone, Copy)]
pub enum LayerOwner {
    Root = 0,
    Krakend = 1000,
}

/// An image under construction. The same files and commit give the same bytes.
pub struct ImageArchive<'a> {
    layout: PathBuf,
    release: &'a ReleaseMetadata,
    /// Descriptors of the compressed layers.
    layers: Vec<Value>,
    /// Digests of the uncompressed layers.
    diff_ids: Vec<String>,
}

impl<'a> ImageArchive<'a> {
    /// Starts an image in the scratch directory `layout`.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn new(layout: PathBuf, release: &'a ReleaseMetadata) -> Result<Self> {
        fs::create_dir_all(layout.join("blobs/sha256"))
            .with_context(|| format!("create {}", layout.display()))?;
        Ok(Self {
            layout,
            release,
            layers: Vec::new(),
            diff_ids: Vec::new(),
        })
    }

    /// Adds `member` of the directory `root`, with everything below it, as a layer.
    ///
    /// # Errors
    /// `tar` or `gzip` fails.
    pub fn add_layer(&mut self, root: &Path, member: &str, owner: LayerOwner) -> Result<()> {
        let layer = self.layout.join("layer");
        run::run(self.tar(root, &layer, owner).arg(member))?;
        self.diff_ids.push(digest(&layer)?);
        run::run(Command::new("gzip").arg("--no-name").arg(&layer))?;
        let descriptor = self.store_blob(&layer.with_extension("gz"), LAYER_TYPE)?;
        self.layers.push(descriptor);
        Ok(())
    }

    /// Writes the image, named `reference` (`name:tag`) and with these execution parameters, to the file `output`.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn finish(self, reference: &str, parameters: &Value, output: &Path) -> Result<()> {
        let time = format!("--date=@{}", self.release.time);
        let created = run::capture(Command::new("date").args(["--utc", &time, "+%FT%TZ"]))?;
        let config = json!({
            "created": created,
            "architecture": self.release.architecture,
            "os": "linux",
            "config": parameters,
            "rootfs": {"type": "layers", "diff_ids": self.diff_ids},
            "history": vec![json!({"created": created, "created_by": "cargo xtask image"}); self.layers.len()],
        });
        let config = self.store_json(&config, CONFIG_TYPE)?;
        let manifest = json!({"schemaVersion": 2, "mediaType": MANIFEST_TYPE, "config": config, "layers": self.layers});
        let mut manifest = self.store_json(&manifest, MANIFEST_TYPE)?;
        manifest["annotations"] = json!({
            "io.containerd.image.name": normalize_reference(reference),
            "org.opencontainers.image.ref.name": reference.rsplit(':').next(),
        });
        let layers: Vec<String> = self.layers.iter().map(blob_path).collect();
        let files = [
            ("oci-layout", json!({"imageLayoutVersion": "1.0.0"})),
            (
                "index.json",
                json!({"schemaVersion": 2, "manifests": [manifest]}),
            ),
            (
                "manifest.json",
                json!([{"Config": blob_path(&config), "RepoTags": [reference], "Layers": layers}]),
            ),
        ];
        let mut tar = self.tar(&self.layout, output, LayerOwner::Root);
        for (name, content) in files {
            fs::write(self.layout.join(name), content.to_string())?;
            tar.arg(name);
        }
        run::run(tar.args(["--mode=u=rwX,go=rX", "blobs"]))
    }

    fn tar(&self, root: &Path, output: &Path, owner: LayerOwner) -> Command {
        let id = owner as u32;
        let mut tar = Command::new("tar");
        tar.args(["--create", "--sort=name", "--format=gnu", "--numeric-owner"])
            .args([format!("--owner={id}"), format!("--group={id}")])
            .arg(format!("--mtime=@{}", self.release.time))
            .arg("--file")
            .arg(output)
            .arg("--directory")
            .arg(root);
        tar
    }

    fn store_json(&self, content: &Value, media_type: &str) -> Result<Value> {
        let file = self.layout.join("blob");
        fs::write(&file, content.to_string())?;
        self.store_blob(&file, media_type)
    }

    /// Moves a file into the blob directory and returns its descriptor.
    fn store_blob(&self, file: &Path, media_type: &str) -> Result<Value> {
        let size = fs::metadata(file)?.len();
        let descriptor = json!({"mediaType": media_type, "digest": digest(file)?, "size": size});
        fs::rename(file, self.layout.join(blob_path(&descriptor)))?;
        Ok(descriptor)
    }
}

fn digest(file: &Path) -> Result<String> {
    let line = run::capture(Command::new("sha256sum").stdin(fs::File::open(file)?))?;
    let hex = line.split(' ').next().unwrap_or_default();
    Ok(format!("sha256:{hex}"))
}

fn blob_path(descriptor: &Value) -> String {
    let digest = descriptor["digest"].as_str().unwrap_or_default();
    format!("blobs/{}", digest.replace(':', "/"))
}

/// The full name under which containerd looks up a reference without a registry.
fn normalize_reference(reference: &str) -> String {
    let library = if reference.contains('/') {
        ""
    } else {
        "library/"
    };
    format!("docker.io/{library}{reference}")
}
