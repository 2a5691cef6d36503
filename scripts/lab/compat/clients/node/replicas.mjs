// Exercises ioredis's options for reading from replicas, in Redis Cluster mode.
import assert from 'node:assert/strict';
import Redis from 'ioredis';
import { check, node } from './check.mjs';

const clients = ['slave', 'all'].map((scaleReads) => new Redis.Cluster([node], { scaleReads }));

await check('scaleReads slave and all', async () => {
  const value = `v${process.hrtime.bigint()}`;
  assert.equal(await clients[0].set('replicas:node', value), 'OK');
  await Promise.all(
    clients.map(async (client) => {
      const seen = []; // values read so far, in order
      while (!seen.includes('enough')) { // set by replicas.go once replicas have served reads
        const got = await client.get('replicas:node'); // the read uses a different connection than the write
        if (got !== seen.at(-1)) seen.push(got);
      }
      assert.deepEqual(seen.slice(-2), [value, 'enough']);
      await client.quit();
    }),
  );
});
