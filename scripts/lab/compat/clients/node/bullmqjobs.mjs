// BullMQ with three queues: see queues.go. The enqueuing process exits when the queues' event
// streams have reported each job's result, and the stored jobs have the same results.
import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';
import { Queue, QueueEvents, Worker } from 'bullmq';
import { enqueue, job, mode, node, queues } from './jobs.mjs';

const options = { connection: node, prefix: 'bullmq' };
const settings = { concurrency: 2, lockDuration: 2000, stalledInterval: 1000, maxStalledCount: 5 };
const resultOf = (n) => ({ square: n * n });

if (mode === 'enqueue') {
  const open = {};
  const told = new Map(); // queue and job -> result
  for (const name of queues) {
    open[name] = new Queue(name, options);
    const events = new QueueEvents(name, { ...options, lastEventId: '0-0' }); // read the event stream from its start
    events.on('completed', ({ jobId, returnvalue }) => told.set(`${name} ${jobId}`, returnvalue));
  }
  const added = [];
  const add = async (name, n, delay) => {
    const { id } = await open[name].add('job', { n }, { delay, attempts: 3 });
    added.push({ name, n, id });
  };
  await enqueue(add, async () => {
    while (told.size < added.length) await pause(5);
    for (const { name, n, id } of added) {
      assert.deepEqual(told.get(`${name} ${id}`), resultOf(n), `what the events say of job ${n}`);
      assert.deepEqual((await open[name].getJob(id)).returnvalue, resultOf(n), `the result of job ${n}`);
    }
  });
} else {
  const work = async ({ data }) => {
    await job('bullmq', data.n);
    return resultOf(data.n);
  };
  for (const name of queues) {
    new Worker(name, work, { ...options, ...settings }).on('error', (err) => console.error(`bullmq: ${err.stack}`));
  }
}
