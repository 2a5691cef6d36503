// Runs Socket.IO servers on plain clients while machines are off: see machines_off.go. They broadcast and call
// fetchSockets continually, and the first error ends the process, as it does in most applications. For each line
// of input, a server on each library joins them, and the program prints "ran LINE".
import { createInterface } from 'node:readline';
import { node, otherNode, pause } from './check.mjs';
import { Fleet, ioredis, nodeRedis } from './socketio.mjs';

const requests = [];
createInterface({ input: process.stdin }).on('line', (line) => requests.push(line));

const fleet = new Fleet('off');
for (; ; await pause(50)) {
  const request = requests.shift();
  await fleet.round();
  if (request) {
    await Promise.all([fleet.add(() => ioredis(node)), fleet.add(() => nodeRedis(otherNode))]);
    await fleet.settle();
    console.log(`ran ${request}`);
  }
}
