"""Processes, certificates and the proxies that the applications run behind."""
