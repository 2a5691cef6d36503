"""Writes and reads the application's table, for an aggregator that has no store.

    catalog     reads the table's columns and unique keys from the database
    layout      checks that they suit the aggregator, and suggests a statement if not
    columns     converts values for a column, and refuses those that it would round or truncate
    statements  the upsert of rows, and the query for one
    totals      Aggregator.get: merges the stored row with the unstored ones
    readers     the threads and connections that get reads with
"""
