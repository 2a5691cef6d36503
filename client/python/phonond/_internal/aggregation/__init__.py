"""The two halves of Aggregator: Sender adds events to the cluster, and Storer writes its rows to a database.

Both halves:

    rows        the schema: checks events, and merges rows by sum, min, max and last
    kinds       the types of keys and values, and which may be mixed
    cells       their encoding in the AGG commands
    cluster     declares the aggregator, binds it to its destination, and sends its commands

Adding:

    sender      combines events into batches, and sends each once; batch limits and back pressure
    sources     the sources that a process uses, and whether the cluster still has their events
    reader      checks each event of a source: its order, whether it is counted, and whether it skips others
    samples     recognizes a source by the keys of some of its events
    registry    the cluster's record of the sources
    verdicts    what the cluster has said to the storer about its database, which decides whether a reader waits
    positions   parses and orders positions
    logs        reads log files as sources, across rotations

Storing:

    storer      claims a generation when it is due; timeouts, and leaving at close
    writer      writes a generation, retries, and finds the rows that the database rejects
    sql         the transaction, and the guard's table, which makes a generation count once
    settings    its timeouts, durability and isolation
    guard       asks the cluster whether the guard is its own, and where it should be
    table       the SQL for the application's table, if there is no store function
    connection  gets and closes database connections
    session     runs a statement on any driver
    drivers     recognizes a driver
    errors      tells whether an error concerns a row, the table or the database
    waiter      lets one thread use blocking and asynchronous drivers
    orm         makes Django's ORM use the transaction
"""
