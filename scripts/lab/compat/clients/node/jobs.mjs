// The job that all Node.js queues run: see queues.go.
import Redis from 'ioredis';
import { setTimeout as pause } from 'node:timers/promises';

export const queues = ['critical', 'default', 'low'];
export const [, , mode, address, jobs] = process.argv;
const at = address.lastIndexOf(':');
export const node = { host: address.slice(0, at), port: Number(address.slice(at + 1)) };

const redis = new Redis(node);

export async function job(name, n) {
  const first = (await redis.hincrby(`${name}:started`, n, 1)) === 1;
  if (first && n % 7 === 0) throw new Error(`job ${n} fails on its first attempt`);
  await pause(5);
  await redis.hincrby(`${name}:done`, n, 1);
}

// enqueue adds all jobs, waits for finish, and ends the program. add is called with a queue,
// a job, and the job's delay in ms.
export async function enqueue(add, finish = async () => {}) {
  for (let n = 0; n < Number(jobs); n++) await add(queues[n % 3], n, n % 10 === 0 ? 1000 : 0);
  await finish();
  process.exit(0);
}
