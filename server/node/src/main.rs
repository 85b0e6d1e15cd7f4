/// The system's allocator keeps what a large configuration took, long after another one serves.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Has the kernel clear memory by the page. The allocator asks for pages of 2 MiB, and of what a large configuration has
/// left in them little is in use.
fn disable_huge_pages() {
    // A kernel that has no such pages does not know the question either.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

fn main() -> std::process::ExitCode {
    disable_huge_pages();
    krakend_node::cli::main()
}
