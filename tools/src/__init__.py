"""The code of the scripts in `tools`. Each folder has the name of its script."""
