// Runs three Socket.IO servers on each kind of client, in cluster mode: see subscribers.go.
import { once } from 'node:events';
import { check, nodes } from './check.mjs';
import { Fleet, ioredis, ioredisCluster, nodeRedis, nodeRedisCluster } from './socketio.mjs';

const servers = 3;
const rounds = 5;

const oneMaster = process.env.MASTERS === '1';
const refresh = oneMaster ? {} : { slotsRefreshInterval: 1000 }; // as docs/reference/failover.md advises

const plainClients = { ioredis, 'node-redis': nodeRedis };
const clusterClients = {
  "ioredis's cluster client": (node) => ioredisCluster([node], refresh),
  "ioredis's cluster client with scaleReads": (node) => ioredisCluster([node], { ...refresh, scaleReads: 'slave' }),
  "node-redis's cluster client": (node) => nodeRedisCluster([node]),
  "node-redis's cluster client with useReplicas": (node) => nodeRedisCluster([node], { useReplicas: true }),
};
const kinds = { ...(oneMaster && plainClients), ...clusterClients };

const fleets = [];
for (const [name, dial] of Object.entries(kinds)) {
  const fleet = new Fleet(name);
  for (let i = 0; i < servers; i++) await fleet.add(() => dial(nodes[i % nodes.length]));
  fleets.push(fleet);
}

async function checkAll(when) {
  for (const fleet of fleets) {
    await check(`fetchSockets finds every server with ${fleet.name}${when}`, async () => {
      await fleet.settle();
      for (let i = 0; i < rounds; i++) await fleet.round();
    });
  }
}

await checkAll('');
// No node redirects a client, so by default cluster clients keep the roles that they learned at the start.
for (let i = 1; i <= Number(process.env.TRANSFERS); i++) {
  console.log('transfer');
  await once(process.stdin, 'data');
  await checkAll(`, after transfer ${i} of leadership`);
}
process.exit(0);
