"""The code of the scripts in `tools`, and the code that several tools share."""
