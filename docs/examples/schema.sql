CREATE TABLE IF NOT EXISTS views (
    page TEXT   PRIMARY KEY CHECK (length(page) <= 64),
    n    BIGINT NOT NULL
);
