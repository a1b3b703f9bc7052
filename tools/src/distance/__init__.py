"""Measures clusters whose nodes are far apart. `network` delays the packets, and `systems` runs the nodes."""


class DistanceError(Exception):
    """A failure that the user can repair."""
