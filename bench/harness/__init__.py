"""Measures Portcullis and its peers under the same load."""
