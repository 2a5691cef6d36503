// Counts with ioredis while nodes fail.
import Redis from 'ioredis';
import { count, password, seeds, sentinelMode } from './failover.mjs';

await count(() =>
  sentinelMode
    ? new Redis({ name: 'mymaster', sentinels: seeds, password })
    : new Redis.Cluster(seeds, { scaleReads: 'slave', redisOptions: { password } }),
);
