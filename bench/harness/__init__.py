"""Servers, sizes, checks and reports that the benchmarks share."""
