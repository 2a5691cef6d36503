"""The machinery behind the public modules. It is not API, and may change in any release.

Each package lists its modules in its docstring, and imports only the packages below it:

    aggregation  sends and stores an Aggregator's events
    updates      merges updates exactly once, using Reference
    records      encodes records, and maps them to Update classes
    jobs         claims completions, calls execute, and retries it
    sessions     keeps locks and references alive
    transport    sends commands to the nodes
    runtime      clocks, threads and forks

Besides Reference, they use only the public modules exceptions, fields and completion. A module that calls
back into a higher one declares what it needs as a Protocol.
"""
