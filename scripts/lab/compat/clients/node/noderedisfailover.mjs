// Counts with node-redis while nodes fail.
import { createCluster, createSentinel } from 'redis';
import { count, password, seeds, sentinelMode } from './failover.mjs';

await count(async () => {
  const client = sentinelMode
    ? createSentinel({ name: 'mymaster', sentinelRootNodes: seeds, nodeClientOptions: { password } })
    : createCluster({ rootNodes: seeds.map((socket) => ({ socket })), useReplicas: true, defaults: { password } });
  client.on('error', console.error); // without a listener, a lost connection ends the process
  await client.connect();
  return client;
});
