"""Benchmarks of single features. `bench/scripts/run NAME` runs one, and bench/README.md lists them."""
