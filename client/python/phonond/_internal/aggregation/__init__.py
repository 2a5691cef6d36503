"""The two halves of Aggregator: Sender adds events to the cluster, and Storer writes its rows to a database."""
