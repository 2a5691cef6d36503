// Bull with three queues: see queues.go.
import Queue from 'bull';
import { enqueue, job, mode, node, queues } from './jobs.mjs';

const settings = { lockDuration: 2000, stalledInterval: 1000, maxStalledCount: 5 };
const open = Object.fromEntries(queues.map((name) => [name, new Queue(name, { redis: node, prefix: 'bull', settings })]));

if (mode === 'enqueue') {
  await enqueue((name, n, delay) => open[name].add({ n }, { delay, attempts: 3 }));
} else {
  for (const queue of Object.values(open)) queue.process(2, ({ data }) => job('bull', data.n));
}
