"""The benchmarks of `make bench`. docs/performance/results.md describes the method and shows the results."""
