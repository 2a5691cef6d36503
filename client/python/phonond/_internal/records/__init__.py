"""Encodes and merges records, and finds the Update class that each belongs to.

Update and the package updates call it. It sends no command.

    documents    the JSON encoding, and the Python types that it preserves
    pickles      the pickle encoding, for phonon's Python 2 clients
    payloads     merges an update into a stored payload, and loads one for execute; unknown and retired fields
    attributes   copies of an update's attributes
    unstored     finds data that a class keeps outside its record
    subtraction  the change that an application has made to an update after it was merged
    kinds        what is derived from an Update class: its record type, its options and its hooks
    records      which Update class executes a record that another process has left behind
"""
