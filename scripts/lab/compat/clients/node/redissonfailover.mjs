// Hands over locks of node-redisson while the leader is killed: see wakeWaiters in failover_waiters.go. As in Redisson,
// the release script publishes, and a waiter sleeps until that message comes or the lease ends.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Redisson } from 'node-redisson';
import { check, node, otherNode, pause, until } from './check.mjs';

const kills = 20;
const locksPerKill = 200;
// lease, in ms, outlasts the suite, so that only a message wakes a waiter.
const lease = 3_600_000;
// electionTime, in ms, bounds the time from the call of unlock until the waiter has the lock. It allows a split vote.
const electionTime = 5000;

const connect = (addr) => new Redisson({ redis: { options: { ...addr, password: process.env.REDIS_PASSWORD } } });
const holder = connect(otherNode);
const waiter = connect(node);

function request(what) {
  console.log(what);
  return once(process.stdin, 'data');
}

// contend takes a lock, and lets the waiter queue for it. It returns a function that releases the lock, and resolves to
// the time until the waiter has it, or to Infinity after electionTime.
async function contend(name) {
  const held = holder.getLock(name);
  await held.lock(lease);
  const acquired = waiter.getLock(name).lock(lease);
  // The library does not try again after it subscribes, so even with Redis it would miss an earlier release.
  await until(() => waiter.commandExecutor.eventEmitter.listenerCount(held.getChannelName()) > 0);
  return () => {
    const began = Date.now();
    const took = Promise.all([held.unlock(), acquired]).then(() => Date.now() - began);
    return Promise.race([took, pause(electionTime).then(() => Infinity)]);
  };
}

// round spreads releases around a kill, so that some are between the followers' logs and the leader's state machine.
async function round(number) {
  const releases = await Promise.all(Array.from({ length: locksPerKill }, (_, i) => contend(`lock-${number}-${i}`)));
  const handovers = [];
  let killed;
  for (const release of releases) {
    handovers.push(release());
    if (handovers.length === locksPerKill / 4) killed = request('kill');
    await pause(1);
  }
  await killed;
  return Promise.all(handovers);
}

let stranded = 0;
for (let number = 1; number <= kills; number++) {
  await request('prepare');
  const times = (await round(number)).filter(Number.isFinite);
  stranded += locksPerKill - times.length;
  console.log(`kill ${number}: ${times.length} of ${locksPerKill} locks handed over, the slowest in ${Math.max(...times)} ms`);
}
await check(`every waiter gets its lock through ${kills} kills of the leader`, () =>
  assert.equal(stranded, 0, `${stranded} waiters had no lock ${electionTime} ms after its release`),
);
process.exit(0);
