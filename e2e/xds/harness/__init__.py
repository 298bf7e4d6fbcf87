"""A client of the xDS server that shares no code with it, and the cluster around both."""
