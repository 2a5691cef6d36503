"""Claims completions, calls the application's handlers, and reports the results.

Reference, the outbox and the takeover hand jobs to the Scheduler. Payloads are opaque here.
"""
