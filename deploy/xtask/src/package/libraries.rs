//! Maps a binary's shared libraries to Debian packages. dpkg-shlibdeps would give the same result, but takes five seconds.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail};

use super::release::capture_stdout;

/// Returns the `Depends` field of a binary's package, derived from the shared libraries that it links.
///
/// # Errors
/// The binary needs a library whose package is not listed here.
pub fn depends_field(program: &Path) -> Result<String> {
    depends_from_headers(&capture_stdout(
        Command::new("objdump")
            .arg("--private-headers")
            .arg(program),
    )?)
}

fn depends_from_headers(headers: &str) -> Result<String> {
    let (mut version, mut packages) = ((2, 17), Vec::new());
    for line in headers.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["NEEDED", library] => packages.push(match *library {
                "libgcc_s.so.1" => "libgcc-s1",
                name if LIBC_LIBRARIES.iter().any(|it| name.starts_with(it)) => continue,
                other => bail!("the programs need {other}: add its package here"),
            }),
            [.., symbols] => {
                let number = symbols.strip_prefix("GLIBC_2.").unwrap_or_default();
                if let Ok(minor) = number.split('.').next().unwrap_or_default().parse() {
                    version = version.max((2, minor));
                }
            }
            [] => {}
        }
    }
    packages.insert(0, "libc6");
    Ok(packages.join(", ").replacen(
        "libc6",
        &format!("libc6 (>= {}.{})", version.0, version.1),
        1,
    ))
}

const LIBC_LIBRARIES: [&str; 6] = [
    "libc.so.",
    "libm.so.",
    "libdl.so.",
    "libpthread.so.",
    "librt.so.",
    "ld-linux",
];

#[cfg(test)]
mod tests {
    use super::*;

    const HEADERS: &str = "
Dynamic Section:
  NEEDED               libgcc_s.so.1
  NEEDED               libc.so.6

Version References:
  required from libc.so.6:
    0x069691b4 0x00 04 GLIBC_2.34
    0x09691a75 0x00 03 GLIBC_2.2.5
";

    #[test]
    fn a_package_depends_on_the_newest_libc_that_the_program_asks_for() {
        let found = depends_from_headers(HEADERS).expect("known libraries");
        assert_eq!(found, "libc6 (>= 2.34), libgcc-s1");
        let more = HEADERS.replace("libgcc_s.so.1", "libssl.so.3");
        assert!(depends_from_headers(&more).is_err());
    }
}
