"""The session that keeps a process's locks, permits and references alive, and its end when the program exits.

Process and the aggregator's storer each own a Session, which uses a Client.
"""
