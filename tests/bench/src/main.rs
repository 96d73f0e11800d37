//! `aquifer-bench`: see the library's documentation, or `--help`.

use std::process::ExitCode;

/// The allocator of the `aquifer` binary, so that `scale history` measures the memory that a node would use.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    aquifer_bench::main()
}
