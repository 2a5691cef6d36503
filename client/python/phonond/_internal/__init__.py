"""The machinery behind the public modules. It is not API, and may change in any release.

Each package imports only those listed below it:

    aggregation  sends and stores an Aggregator's events
    updates      merges updates exactly once, using Reference
    records      encodes records, and maps them to Update classes
    jobs         executes completions
    sessions     keeps locks and references alive, using Client
    transport    talks to one node
    runtime      clocks, threads and forks

Besides Reference and Client, they use only the public modules exceptions, fields and completion. A module that calls
back into a higher one declares what it needs as a Protocol.
"""
