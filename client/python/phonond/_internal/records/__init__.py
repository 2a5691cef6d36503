"""Encodes and merges records, and finds the Update class that each belongs to.

Update and the package updates call it. It sends no command.
"""
