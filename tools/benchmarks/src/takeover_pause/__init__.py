"""The code of `tools/benchmarks/takeover-pause`."""
