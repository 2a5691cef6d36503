"""The session that keeps a process's locks, permits and references alive, and its end when the program exits.

Process and the aggregator's storer each own a Session, which uses a Client.

    session       opens, renews and closes the session: its TTL, keepalives, on_lost and on_jeopardy
    lease         one server-side session, and whether what is held under it is still valid
    grant         acquires, waits for and releases locks and permits
    subscription  learns at once that a grant is lost
    orphans       releases what the session holds unknown to its process
    owners        generates owner names
    exits         flushes caches and aggregators when the program or a forked worker exits
"""
