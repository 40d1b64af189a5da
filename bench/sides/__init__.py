"""The clients that the benchmarks compare, and the work that each of them does."""
