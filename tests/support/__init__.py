"""Servers, proxies, clocks and queues that the tests of several folders, and the benchmarks, share."""
