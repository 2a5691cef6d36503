"""Reads a log and its rotated files on from what an aggregator has counted. It keeps no state outside the cluster.

The Go client gives the same sources and positions: client/testdata/logs.json has the cases of both.

    system        what only some systems tell about a file
    rotation      finds a log's files, and orders them
    content       reads one file, and computes the positions of its lines
    recognition   tells by a file's content which source it is
    reservations  keeps two logs with the same header from taking one source
    reader        one call of read_log
"""
