"""The benchmarks of `make bench`. docs/performance/method.md describes them."""
