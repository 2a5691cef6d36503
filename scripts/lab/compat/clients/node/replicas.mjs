// ioredis's own settings for reading from replicas, in its mode for a Redis Cluster.
import assert from 'node:assert/strict';
import Redis from 'ioredis';
import { check, node } from './check.mjs';

const clients = ['slave', 'all'].map((scaleReads) => new Redis.Cluster([node], { scaleReads }));

await check('scaleReads slave and all', async () => {
  const value = `v${process.hrtime.bigint()}`;
  assert.equal(await clients[0].set('replicas:node', value), 'OK');
  await Promise.all(
    clients.map(async (client) => {
      const seen = []; // the values in their order
      while (!seen.includes('enough')) { // set by replicas.go once replicas have served reads
        const got = await client.get('replicas:node'); // on another connection than the write
        if (got !== seen.at(-1)) seen.push(got);
      }
      assert.deepEqual(seen.slice(-2), [value, 'enough']);
      await client.quit();
    }),
  );
});
