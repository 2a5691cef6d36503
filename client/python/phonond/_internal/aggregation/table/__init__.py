"""Writes and reads the application's table, for an aggregator that has no store."""
