-- The tables of the examples, for PostgreSQL and SQLite.

-- The result. The database rejects long names.
CREATE TABLE IF NOT EXISTS totals (
    name   TEXT   PRIMARY KEY CHECK (length(name) <= 64),
    amount BIGINT NOT NULL
);

-- The batches of input that a total includes.
CREATE TABLE IF NOT EXISTS counted (
    name  TEXT NOT NULL,
    batch TEXT NOT NULL,
    PRIMARY KEY (name, batch)
);

-- The guard: sqlguard.Schema in Go, sqlguard.SCHEMA in Python.
CREATE TABLE IF NOT EXISTS phonond_generations (
    db         INTEGER NOT NULL,
    resource   TEXT    NOT NULL,
    generation BIGINT  NOT NULL,
    PRIMARY KEY (db, resource)
);
