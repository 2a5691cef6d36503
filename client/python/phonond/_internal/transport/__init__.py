"""Connections to single nodes, and redis-py's interface on top of them. Client pools them and fails over.

    link           one connection, and which errors mean that a command was not applied
    nodes          parses addresses, and orders them for failover
    watchdog       pings a silent node, to tell whether it hangs
    blocking       how long a command such as BLPOP asks the server to block
    packing        encodes pipelines in RESP
    replies        converts replies to Python values
    commands       redis-py's methods, such as get and set
    pipelines      redis-py's pipelines and transactions
    subscriptions  redis-py's Pub/Sub and monitors
"""
