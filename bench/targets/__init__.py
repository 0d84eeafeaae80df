"""The sections of `make bench ONLY=targets`. A baseline needs only the flags and metrics of commit 537b14aa."""
