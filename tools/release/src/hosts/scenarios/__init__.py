"""The scenarios. `scenario.py` loads each file of this folder."""
