//! Lists the files to embed: the handbook, and the files of the repository that it links to.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

const SOURCES: &[&str] = &[
    "deploy/handbook",
    "deploy/compose/compose.yaml",
    "deploy/compose/haproxy.cfg",
    "deploy/haproxy",
    "deploy/helm/krakend-cluster/values.yaml",
    "deploy/image/Dockerfile",
    "deploy/monitoring",
    "deploy/notices/THIRD-PARTY-NOTICES.txt",
    "deploy/pipeline",
    "deploy/service.yml",
    "deploy/systemd",
    "jepsen-like-tests/tests/all/generated_clients/publish.mts",
    "jepsen-like-tests/tests/all/generated_clients/publish.py",
    "server/config/template/README.md",
    "server/gateway/README.md",
    "server/limiter/README.md",
    "server/tools/bench/FIGURES.md",
    "server/tools/krakend-3/README.md",
    "server/tools/reference-krakend/README.md",
    "CHANGELOG.md",
    "SECURITY.md",
];

/// Leaves out hidden files, because `.env` and an editor's swap files must not be published.
fn collect(path: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    if !path.is_dir() {
        files.push(path.to_owned());
        return Ok(());
    }
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if !entry.file_name().to_string_lossy().starts_with('.') {
            collect(&entry.path(), files)?;
        }
    }
    Ok(())
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?).join("../..");
    let mut files = Vec::new();
    for source in SOURCES {
        println!("cargo::rerun-if-changed=../../{source}");
        collect(&root.join(source), &mut files)?;
    }
    files.sort();
    let mut code = String::from("&[\n");
    for file in files {
        let path = file.strip_prefix(&root)?;
        code += &format!("SourceFile {{ path: {path:?}, content: include_bytes!({file:?}) }},\n");
    }
    code.push(']');
    fs::write(Path::new(&env::var("OUT_DIR")?).join("files.rs"), code)?;
    Ok(())
}
