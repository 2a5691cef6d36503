"""Connections to single nodes, and redis-py's interface on top of them. Client pools them and fails over."""
