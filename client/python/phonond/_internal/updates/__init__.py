"""Merges updates into their records exactly once, for Update, LruCache and Process.

Each update gets a Delivery. The Outbox sends deliveries with merging.Batch, and hands the resulting jobs to the
scheduler. Upkeep and Takeover start such work in the background.

    delivery     the state of one update on its way into the cluster. Read it first.
    outbox       a process's flush and close, and who is told of their errors
    merging      REF.MERGE: its options, pipelines, conflicts and lost replies
    recordlocks  the lock around the merge of a pickled record, which phonon's clients expect
    differences  what an application has changed in an update after force_expiry
    checkpoints  the background thread of an LruCache that merges changes within seconds
    parts        which changes of a cached update are left after a checkpoint
    upkeep       the background threads of an LruCache, which flush expired and surplus updates
    takeover     polls for the records that other processes have left behind
"""
