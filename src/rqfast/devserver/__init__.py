"""A development server with rqlite's HTTP API on a SQLite file. It imitates one node of rqlite v10."""

from .server import DevServer

__all__ = ["DevServer"]
