//! Console output of commands: results go to standard output, and diagnostics to standard error.
//!
//! Everything that the binaries print goes through this module. `println!` and `eprintln!` panic on a broken pipe and on a full
//! disk. Here a broken pipe ends the output quietly, and a full disk is an error.

use std::{
    fmt::Display,
    io::{self, ErrorKind, Write},
};

/// Prints a line to standard error, like `eprintln!` but without panicking.
#[macro_export]
macro_rules! print_stderr {
    ($($words:tt)*) => { $crate::console::print_stderr(format_args!($($words)*)) };
}

/// Writes `output` and a newline to standard output. Returns false if the reader has closed the pipe, as `head` does when it has
/// read enough.
///
/// # Errors
/// The output could not be written completely, for instance because the disk is full.
pub fn print_line(output: impl Display) -> io::Result<bool> {
    write(format!("{output}\n").as_bytes())
}

/// Like [`print_line`], but writes the bytes unchanged, without a newline.
///
/// # Errors
/// See [`print_line`].
pub fn write(bytes: &[u8]) -> io::Result<bool> {
    write_to(&mut io::stdout().lock(), bytes)
}

fn write_to(out: &mut impl Write, bytes: &[u8]) -> io::Result<bool> {
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(io::Error::new(
            error.kind(),
            format!("writing to standard output: {error}"),
        )),
    }
}

/// Writes a line to standard error. A failure is ignored, because there is nowhere to report it.
pub fn print_stderr(message: impl Display) {
    // Flush queued log lines first, so that they appear before the message that they led to.
    crate::flush();
    let _ = io::stderr()
        .lock()
        .write_all(format!("{message}\n").as_bytes());
}

/// Prints clap's help, version or usage error. Returns the exit code, which is `usage_exit_code` if the command line was invalid.
pub fn print_usage(usage: &clap::Error, usage_exit_code: u8) -> u8 {
    let printed = usage.print().and_then(|()| io::stdout().flush());
    match printed {
        _ if usage.use_stderr() => usage_exit_code,
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            print_stderr(format_args!("writing to standard output: {error}"));
            1
        }
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FailingWriter(ErrorKind);

    impl Write for FailingWriter {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(self.0.into())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_reader_that_has_gone_is_no_error_and_a_full_disk_is_one() {
        assert!(write_to(&mut Vec::new(), b"a").expect("written"));
        let broken_pipe = write_to(&mut FailingWriter(ErrorKind::BrokenPipe), b"a");
        assert!(!broken_pipe.expect("quiet"));
        let full = write_to(&mut FailingWriter(ErrorKind::StorageFull), b"a");
        let message = full.expect_err("an error").to_string();
        assert!(
            message.starts_with("writing to standard output: "),
            "{message}"
        );
    }
}
