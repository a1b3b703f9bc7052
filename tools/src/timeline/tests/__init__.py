"""Tests of `tools/timeline`. They need neither perf nor root; `.ci/lint` runs them."""
