// Runs bee-queue with one queue and two workers, one of which is killed midway.
// Every job must run.
import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import Queue from 'bee-queue';
import { check, node, otherNode, until } from './check.mjs';

const jobs = 1_000;
const killAfter = 300;

// All keys live in one region, whether the queue's name has braces or not.
for (const name of ['clients', '{clients}']) {
  await check(`queue ${name}: ${jobs} jobs, one of two workers is killed`, () => run(name));
}

async function run(name) {
  const settings = { redis: node, isWorker: false, stallInterval: 500, activateDelayedJobs: true };
  const queue = new Queue(name, settings);
  queue.on('error', (err) => {
    console.error(`FAILED queue ${name}: ${err.stack}`);
    process.exit(1);
  });
  await queue.ready();
  await queue.destroy(); // leftovers of an earlier run

  const ran = new Map(); // job number -> how often it ran
  const announced = new Set();
  queue.on('job succeeded', (id) => announced.add(id));
  const workers = [worker(name, node), worker(name, otherNode)];
  let killed = false;
  for (const [i, w] of workers.entries()) {
    w.on('message', (n) => {
      ran.set(n, (ran.get(n) ?? 0) + 1);
      if (!killed && i === 0 && ran.size >= killAfter) {
        killed = true;
        w.kill('SIGKILL'); // kill the worker while it has several jobs in progress
      }
    });
  }

  const ids = new Set();
  for (let i = 0; i < jobs; i += 100) {
    const batch = Array.from({ length: 100 }, (_, k) => queue.createJob({ n: i + k }));
    assert.equal((await queue.saveAll(batch)).size, 0, 'jobs that were not saved');
    batch.forEach((job) => ids.add(job.id));
  }
  assert.equal(ids.size, jobs);

  // The check for stalled jobs requeues the killed worker's jobs.
  let health;
  await until(async () => {
    await queue.checkStalledJobs();
    health = await queue.checkHealth();
    return health.succeeded === jobs;
  });
  assert.ok(killed, 'no worker was killed');
  await until(() => ran.size === jobs && announced.size === jobs);
  assert.deepEqual([...ran.keys()].toSorted((a, b) => a - b), Array.from({ length: jobs }, (_, i) => i));
  const { waiting, active, failed } = health;
  assert.deepEqual({ waiting, active, failed }, { waiting: 0, active: 0, failed: 0 });
  const succeeded = await queue.getJobs('succeeded', { size: jobs });
  assert.deepEqual(new Set(succeeded.map((job) => job.id)), ids);

  workers[1].disconnect(); // makes the worker exit
  await queue.destroy();
  await queue.close();
}

function worker(name, at) {
  const program = fileURLToPath(new URL('beeworker.mjs', import.meta.url));
  return fork(program, [`${at.host}:${at.port}`, name]);
}
