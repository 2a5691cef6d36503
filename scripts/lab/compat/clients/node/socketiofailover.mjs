// Runs two Socket.IO servers on ioredis's cluster client, before and after the leader is killed: see throughFailover
// in failover_programs.go.
import { once } from 'node:events';
import { check, nodes, pause } from './check.mjs';
import { Fleet, ioredisCluster } from './socketio.mjs';

const rounds = 20;

const fleet = new Fleet('failover');
const dial = () => ioredisCluster(nodes, { redisOptions: { password: process.env.REDIS_PASSWORD } });
await Promise.all([fleet.add(dial), fleet.add(dial)]);

// steady waits until a round passes. All further rounds must pass.
async function steady() {
  const began = Date.now();
  await fleet.settle();
  console.log(`the first round passed after ${Date.now() - began} ms`);
  for (let i = 0; i < rounds; i++) {
    await pause(250); // so that the rounds outlast an election
    await fleet.round();
  }
}

await check('broadcast and fetchSockets across two servers', steady);
console.log('kill');
await once(process.stdin, 'data');
await check('broadcast and fetchSockets after the leader is killed', steady);
process.exit(0);
