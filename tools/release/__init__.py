"""The checks before a release. Their scripts put `tools` on the path, so that they can share its `src`."""
