"""Connections to the nodes, and redis-py's interface on top of them.

    pool           the connections of a Client, failover and retries
    link           one connection, and which errors mean that a command was not applied
    nodes          parses addresses, and orders them for failover
    targets        tells a URL from a directory and from addresses
    urls           reads a URL
    directories    reads a client directory
    certificates   the TLS options of both
    watchdog       pings a silent node, to tell whether it hangs
    names          notices that a host name has moved
    blocking       how long a command such as BLPOP asks the server to block
    packing        encodes pipelines in RESP
    replies        converts replies to Python values, and recognizes error replies
    commands       redis-py's methods, such as get and set
    methods        their types
    pipelines      redis-py's pipelines and transactions
    subscriptions  redis-py's Pub/Sub and monitors
"""
