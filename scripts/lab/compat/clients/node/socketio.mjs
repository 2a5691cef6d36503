// Socket.IO servers that share a Redis adapter. fetchSockets gets the number of servers from PUBSUB NUMSUB, and waits
// for that many answers: too low a number loses sockets, and too high a number ends in a timeout.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { createAdapter } from '@socket.io/redis-adapter';
import Redis from 'ioredis';
import { createClient, createCluster } from 'redis';
import { Server } from 'socket.io';
import { io as connect } from 'socket.io-client';
import { pause } from './check.mjs';

const logErrors = (redis) => redis.on('error', (err) => console.error(err.message));
const ready = async (redis) => once(logErrors(redis), 'ready').then(() => redis);

// Each of these returns a connected client. The adapter asks a plain client's node, the masters of node-redis's
// cluster client, and all nodes of ioredis's. Both cluster clients send READONLY to replicas.
export const ioredis = (node) => ready(new Redis(node));
export const ioredisCluster = (seeds, options) => ready(new Redis.Cluster(seeds, options));
export const nodeRedis = (node) => logErrors(createClient({ socket: node })).connect();
export const nodeRedisCluster = (seeds, options) =>
  logErrors(createCluster({ rootNodes: seeds.map((socket) => ({ socket })), ...options })).connect();

// Fleet is a set of servers, each with one client. Fleets with different names do not see each other.
export class Fleet {
  #members = [];
  #broadcasts = 0;

  constructor(name) {
    this.name = name;
  }

  // add starts a server, whose Redis clients come from dial.
  async add(dial) {
    const [pub, sub] = await Promise.all([dial(), dial()]);
    const http = createServer().listen(0, '127.0.0.1');
    await once(http, 'listening');
    const server = new Server(http, { adapter: createAdapter(pub, sub, { key: this.name }) });
    const client = connect(`http://127.0.0.1:${http.address().port}`, { transports: ['websocket'] });
    await once(client, 'connect');
    this.#members.push({ server, client });
  }

  // round checks that each server finds all clients, and that its broadcast reaches them.
  async round() {
    const clients = this.#members.map((m) => m.client);
    for (const { server } of this.#members) {
      const sockets = await server.fetchSockets();
      const problem = `${this.name}: fetchSockets finds ${sockets.length} of ${clients.length} sockets`;
      assert.deepEqual(sockets.map((s) => s.id).sort(), clients.map((c) => c.id).sort(), problem);
      const event = `news ${this.#broadcasts++}`;
      const received = clients.map((client) => once(client, event, { signal: AbortSignal.timeout(5000) }));
      server.emit(event);
      await Promise.all(received);
    }
  }

  // settle waits until a round passes, since the adapter does not say when it has subscribed.
  async settle() {
    for (let last; ; await pause(50)) {
      try {
        return await this.round();
      } catch (err) {
        if (err.message !== last) console.log(`not yet: ${(last = err.message).split('\n')[0]}`);
      }
    }
  }
}
