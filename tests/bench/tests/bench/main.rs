//! Short runs of the benchmarks, which check that they work.

mod bench_smoke;
mod kafka;
mod scale_bench_smoke;

/// The variable is read at run time, because the shell that wraps rustc may drop a name with a hyphen.
fn program() -> String {
    std::env::var("CARGO_BIN_EXE_aquifer-bench").expect("cargo runs the tests")
}
