CREATE TABLE IF NOT EXISTS usage (
    customer TEXT           NOT NULL,
    hour     TIMESTAMPTZ    NOT NULL,
    calls    BIGINT         NOT NULL,
    cost     NUMERIC(20, 6) NOT NULL,
    PRIMARY KEY (customer, hour)
);
