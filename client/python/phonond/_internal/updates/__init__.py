"""Merges updates into their records exactly once, for Update, LruCache and Process.

Each update gets a Delivery. The Outbox sends deliveries with merging.Batch, and hands the resulting jobs to the
scheduler. Upkeep and Takeover start such work in the background.
"""
