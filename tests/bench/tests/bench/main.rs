//! Short runs of the benchmarks, which check that they work.

mod bench_smoke;
mod scale_bench_smoke;
