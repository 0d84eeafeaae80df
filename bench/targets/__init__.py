"""The sections of `make bench ONLY=targets`. They use only flags and metrics that commit 537b14aa has too."""
