"""Helpers for tests that run on the node of init.sh."""
