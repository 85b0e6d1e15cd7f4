//! Finds the dashboard to embed: the one in `web/dist`, or else one that is built here.

use std::{env, path::PathBuf};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let dist = env_path("OUT_DIR").join("dist");
    std::fs::create_dir_all(&dist).expect("OUT_DIR is writable");
    #[cfg(feature = "dashboard")]
    let dist = find_or_build(dist);
    println!("cargo::rustc-env=DASHBOARD_DIR={}", dist.display());
}

fn env_path(variable: &str) -> PathBuf {
    env::var_os(variable).expect("cargo sets it").into()
}

#[cfg(feature = "dashboard")]
fn find_or_build(dist: PathBuf) -> PathBuf {
    let root = env_path("CARGO_MANIFEST_DIR").join("../..");
    let built = root.join("web/dist");
    let options = krakend_web_build::DashboardOptions {
        quick: env::var("PROFILE").is_ok_and(|profile| profile == "debug"),
        ..Default::default()
    };
    if built.join("index.html").is_file()
        && (options.quick || krakend_web_build::is_optimised(&built))
    {
        println!("cargo::rerun-if-changed=../../web/dist");
        return built;
    }
    println!("cargo::rerun-if-changed=../../web");
    println!("cargo::rerun-if-changed=../api");
    println!("cargo::rerun-if-changed=../support/format");
    if !krakend_web_build::can_compile() {
        println!(
            "cargo::error=the dashboard needs a WebAssembly target: run `rustup target add wasm32-unknown-unknown`, or leave the dashboard out with `--no-default-features`"
        );
    } else if let Err(error) = krakend_web_build::build(&root, &dist, options) {
        // Cargo shows the compiler's messages only for a script that fails.
        eprintln!("{error:#}; `--no-default-features` leaves the dashboard out");
        std::process::exit(1);
    }
    dist
}
