//! Entry point of `krakend-node`: sets up memory allocation and runs the command line.

/// Replaces the system allocator, which retains the memory of a large configuration long after that configuration was replaced.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    krakend_allocator::prepare_process();
    krakend_node::cli::main()
}
