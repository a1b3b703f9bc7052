"""The code that several tools share."""
