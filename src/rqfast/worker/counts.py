"""The module that pickles of the first release name for `Counts`."""

from .outcomes import Counts

__all__ = ["Counts"]
