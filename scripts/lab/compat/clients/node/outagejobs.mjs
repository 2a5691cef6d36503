// BullMQ with default settings: see outage_workers.go.
import { Queue, Worker } from 'bullmq';

function connection(db, way, ...addrs) {
  const login = { db: Number(db), password: process.env.REDIS_PASSWORD };
  const nodes = addrs.map((addr) => addr.split(':')).map(([host, port]) => ({ host, port: Number(port) }));
  return way === 'sentinel' ? { ...login, sentinels: nodes, name: 'mymaster' } : { ...login, ...nodes[0] };
}

const [, , mode, ...args] = process.argv;
if (mode === 'enqueue') {
  const [name, addr, ...dbs] = args;
  for (const db of dbs) {
    const queue = new Queue('outage', { connection: connection(db, 'plain', addr) });
    await queue.add(name, {});
    await queue.close();
  }
} else {
  const worker = new Worker('outage', async ({ name }) => console.log(`ran ${name}`), { connection: connection(...args) });
  worker.on('error', (err) => console.error(err.message)); // BullMQ's manual demands this listener
}
