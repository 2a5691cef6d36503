// Helpers for the suites in this folder: node addresses, checks, and a mutual exclusion
// checker. A suite gets the nodes as HOST:PORT arguments, uses the first, and
// cross-checks through the others.
import assert from 'node:assert/strict';

export const nodes = process.argv.slice(2).map((addr) => {
  const at = addr.lastIndexOf(':');
  return { host: addr.slice(0, at), port: Number(addr.slice(at + 1)) };
});
if (nodes.length === 0) {
  console.error('usage: PROGRAM HOST:PORT...');
  process.exit(2);
}
export const node = nodes[0];
export const otherNode = nodes[nodes.length - 1];

// limit is the timeout of one check, in ms.
const limit = 30_000;

// check runs one check and prints its result. The first failure exits the process.
export async function check(name, run) {
  let timer;
  const late = new Promise((_, reject) => {
    timer = setTimeout(() => reject(new Error(`not done after ${limit} ms`)), limit);
  });
  try {
    await Promise.race([run(), late]);
    clearTimeout(timer);
    console.log(`ok ${name}`);
  } catch (err) {
    console.error(`FAILED ${name}: ${err.stack ?? err}`);
    process.exit(1);
  }
}

// until polls a condition. The enclosing check's timeout bounds it.
export async function until(condition) {
  while (!(await condition())) await pause(5);
}

export const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

// Witness checks that at most `most` workers are in a critical section. It has its own
// ioredis client, connected to another node than the lock's.
export class Witness {
  constructor(client, name, most = 1) {
    Object.assign(this, { client, most, inside: `{${name}}:inside`, count: `{${name}}:count`, turns: {} });
  }

  // section is the critical section: it reads a counter, and
  // writes it back a little later, so that any overlap loses an update.
  async section(worker) {
    const inside = await this.client.incr(this.inside);
    assert.ok(inside <= this.most, `${inside} are inside, not at most ${this.most}`);
    const count = Number(await this.client.get(this.count));
    await pause(3);
    if (this.most === 1) await this.client.set(this.count, count + 1);
    await this.client.decr(this.inside);
    this.turns[worker] = (this.turns[worker] ?? 0) + 1;
  }

  // verdict checks that every worker has completed all its rounds, and that no update was
  // lost.
  async verdict(workers, rounds) {
    for (let w = 0; w < workers; w++) assert.equal(this.turns[w], rounds, `turns of worker ${w}`);
    assert.equal(await this.client.get(this.inside), '0', 'who is inside at the end');
    if (this.most === 1) assert.equal(await this.client.get(this.count), String(workers * rounds), 'the counter');
  }
}

// contend runs workers that repeatedly enter the witness's critical section; hold
// runs a function while it holds the lock.
export async function contend(witness, workers, rounds, hold) {
  await Promise.all(
    Array.from({ length: workers }, async (_, worker) => {
      for (let i = 0; i < rounds; i++) await hold(worker, () => witness.section(worker));
    }),
  );
  await witness.verdict(workers, rounds);
}
