"""The clusters of `tools/release/arm64`.

cluster     starts, stops and asks nodes on loopback
golden      the checks of the directories in tests/golden
scenarios   the other checks, and the program's entry
"""
