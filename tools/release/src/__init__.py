"""The code of the scripts in `tools/release`, and of `tools/packaging/validate`. Each folder has the name of its script."""
