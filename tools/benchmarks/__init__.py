"""The tools that measure. Their scripts put `tools` on the path, so that they can share its `src`."""
