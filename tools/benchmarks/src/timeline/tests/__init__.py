"""Tests of `tools/benchmarks/timeline`. They need neither perf nor root; `.ci/lint` runs them."""
