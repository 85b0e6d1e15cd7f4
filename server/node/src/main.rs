//! Entry point of `krakend-node`: sets up memory allocation and runs the command line.

/// Replaces the system allocator, which retains the memory of a large configuration long after that configuration was replaced.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Disables transparent huge pages, so that the kernel can reclaim memory in small pages. The allocator requests 2 MiB pages,
/// which stay mostly unused after a large configuration is freed.
fn disable_huge_pages() {
    // The call fails on a kernel without huge pages, where there is nothing to disable.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

fn main() -> std::process::ExitCode {
    disable_huge_pages();
    krakend_node::cli::main()
}
