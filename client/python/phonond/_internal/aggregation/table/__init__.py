"""Writes and reads the application's table, for an aggregator that has no store.

    catalog     reads the table's columns and unique keys from the database
    layout      checks that they suit the aggregator, and suggests a statement if not
    columns     converts values for a column, and refuses those that it would round or truncate
    syntax      the same for the types that a database parses from text
    merger      updates and inserts rows, and reads them back
    proof       compares those with what the worker meant to write
    batch       passes many rows to one statement
    statements  the query for one row
    policies    whether row-level security may hide that row
    spellings   which other keys the table takes for the same
    totals      Aggregator.get: merges the stored row with the unstored ones
    readers     the threads and connections that get reads with
"""
