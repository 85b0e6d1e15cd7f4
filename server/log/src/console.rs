//! Standard output and error as commands use them: answers, and words about them.
//!
//! Everything that the programs print goes through here. `println!` and `eprintln!` panic where the reader has gone and where
//! the disk is full; here the first is a quiet end and the second an error.

use std::{
    fmt::Display,
    io::{self, ErrorKind, Write},
};

/// A line on standard error.
#[macro_export]
macro_rules! print_stderr {
    ($($words:tt)*) => { $crate::console::print_stderr(format_args!($($words)*)) };
}

/// Writes an answer and the end of its line to standard output. False when its reader has gone, such as `head`, which has
/// seen enough.
///
/// # Errors
/// It was not written, or not all of it: a full disk, for instance.
pub fn print_line(output: impl Display) -> io::Result<bool> {
    write(format!("{output}\n").as_bytes())
}

/// The same for bytes as they are.
///
/// # Errors
/// As [`say`].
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

/// Writes a line to standard error. There is nobody to be told when that fails.
pub fn print_stderr(message: impl Display) {
    // Log lines that led up to it come first.
    crate::flush();
    let _ = io::stderr()
        .lock()
        .write_all(format!("{message}\n").as_bytes());
}

/// Prints what a command line asked for or got wrong; the exit code, which is `wrong` where it was wrong.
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
