// The arguments and the loop of the programs that count while nodes fail: see failover_libraries.go.
import { setTimeout as sleep } from 'node:timers/promises';

const [mode, key, ...addrs] = process.argv.slice(2);

export const sentinelMode = mode === 'sentinel';
export const password = process.env.REDIS_PASSWORD;
export const seeds = addrs.map((addr) => {
  const [host, port] = addr.split(':');
  return { host, port: Number(port) };
});

// count never returns. It calls connect until that returns a client.
export async function count(connect) {
  let client;
  for (;;) {
    try {
      client ??= await connect();
      const value = await client.incr(key);
      if (!sentinelMode) await client.get(key);
      console.log(String(value));
    } catch (err) {
      console.log(JSON.stringify(String(err)));
    }
    await sleep(50);
  }
}
