"""Helpers for tests that run in the cluster of e2e/node or e2e/multinode."""
