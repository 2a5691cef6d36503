"""Claims completions, calls the application's handlers, and reports the results.

A completion is a generation of a resource whose last reference is released, and a handler is execute, execute_batch or
a callback. Reference, the outbox and the takeover hand jobs to the Scheduler. Payloads are opaque here.

    job        Job, its states and their transitions, and Task. Read it first.
    scheduler  which jobs claim or report next, how long a flush waits for them, and how many are kept
    claiming   REF.CLAIM, REF.DONE and REF.FAIL, what their replies do to a job, polling and the local backoff
    executor   the queue and the threads that run handlers: how many, and what happens when they hang
    runs       one call of a handler, and the bisection of a failed batch
    guards     REF.GUARD, by which the cluster tells sqlguard what to store, and the records that it refuses
    journals   makes a guard's transaction atomic and durable in SQLite, for sqlguard and for aggregators
    retries    after how many attempts a record becomes a dead letter
"""
