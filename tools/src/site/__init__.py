"""Builds and checks the site of the manual. `tools/site` runs this package."""
