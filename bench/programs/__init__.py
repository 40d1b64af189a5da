"""Ordinary programs, written as in the docs: the default queue, default options and only the public API.

Each round runs in a new process (`bench/harness/launch.py`). So the same program can also run on an older rqfast.
"""
