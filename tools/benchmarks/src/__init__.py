"""The code of the scripts in `tools/benchmarks`. Each folder has the name of its script."""
