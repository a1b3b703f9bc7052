"""The code of the scripts in `tools/release`. Each folder has the name of its script."""
