/** Creates the server for the Redis protocol. The caller starts listening. See docs/redis.md. */

import { randomBytes, randomInt } from 'node:crypto';
import { createServer, type Server, type Socket } from 'node:net';
import { createServer as createTlsServer } from 'node:tls';
import type { KvService } from '../api/index.ts';
import type { ConnectionProtocol } from '../server/admission/connection-limit.ts';
import type { ApiCertificate } from '../server/admission/tls-handshakes.ts';
import { ClientTurnBudget } from '../server/admission/turn-scheduler.ts';
import { Connection, type ConnectionServices, TOO_MANY_CLIENTS } from './connections/connection.ts';
import { ServerFigures } from './connections/server-figures.ts';
import { resetCollectionCache } from './keyspace/collection.ts';
import { Hub } from './pubsub/hub.ts';
import { ScriptCache } from './scripts/script-cache.ts';
import { ScriptPool } from './scripts/script-pool.ts';
import { ScriptThread } from './scripts/script-thread.ts';
import { SharedScripts } from './scripts/shared-scripts.ts';
import { Executor } from './steps/executor.ts';

export { REDIS_OPERATIONS } from './connections/connection.ts';

export interface RedisApiOptions
  extends Pick<
    ConnectionServices,
    'auth' | 'clock' | 'gate' | 'log' | 'metrics' | 'tracer' | 'valueBytes' | 'version'
  > {
  readonly kv: KvService;
  /** Enables TLS. */
  readonly certificate: ApiCertificate | undefined;
}

export interface RedisApi {
  readonly server: Server;
  readonly statistics: {
    readonly connections: () => number;
    readonly commandCounts: ReadonlyMap<string, number>;
    readonly commits: Executor['commits'];
    readonly collections: Executor['store']['counts'];
    readonly scriptStops: ScriptPool['stops'];
    readonly pubsub: Hub['counts'];
  };
  /** Copies the scripts of the peers that have become reachable. Call it periodically. */
  catchUp(): void;
  /** Applies to later connections. */
  setCertificate(certificate: ApiCertificate): void;
  /** Stops accepting connections, and closes each after its current pipeline, or else after `graceMs`. */
  close(graceMs: number): Promise<void>;
}

/** The build puts it beside this module. */
const SCRIPT_WORKER = new URL('./script-worker.ts', import.meta.url);
const TLS_REQUIRED = '-ERR this node requires TLS; use rediss:// instead of redis://\r\n';
/** Idle connections have no timeout, so TCP keep-alive is needed to detect clients that have vanished. */
const KEEP_ALIVE_MS = 60_000;
/** At shutdown, no slow script starts after this share of the grace period, because its reply might come too late. */
const SCRIPT_SHARE = 0.7;
const SOCKET_OPTIONS = { allowHalfOpen: true, noDelay: true, keepAlive: true, keepAliveInitialDelay: KEEP_ALIVE_MS };

export function createRedisApi({ certificate, ...options }: RedisApiOptions): RedisApi {
  const { kv, gate, valueBytes } = options;
  resetCollectionCache(gate.clients.pools.data.limitBytes / 4);
  const sockets = new Set<Socket>();
  const connections = new Map<object, Connection>();
  const monotonicMs = (): number => performance.now();
  let accepted = 0;
  const onThreadError = (err: Error): void => options.log.error({ err, protocol: 'redis' }, 'script thread failed');
  const scripts = new ScriptPool({
    createThread: (data) => new ScriptThread(SCRIPT_WORKER, data, onThreadError),
    valueBytes,
    monotonicMs,
    random: Math.random,
  });
  const uniqueId = randomBytes(12).toString('base64url');
  const peerTurns = new ClientTurnBudget(gate.clients.scheduler);
  const services: ConnectionServices = {
    ...options,
    executor: new Executor({ kv, scripts, valueBytes, monotonicMs, random: Math.random, uniqueId }),
    sharedScripts: new SharedScripts(new ScriptCache(), kv.peers),
    hub: new Hub(kv, monotonicMs, (work) => peerTurns.run(work)),
    monotonicMs,
    // One entry makes the metric exist from the start. Other commands get their series on first use.
    commandCounts: new Map([['get', 0]]),
    figures: new ServerFigures(kv, monotonicMs, () => {
      const [residentBytes, cpu] = [process.memoryUsage.rss(), process.cpuUsage()];
      return {
        connected_clients: connections.size,
        used_memory: residentBytes,
        used_memory_rss: residentBytes,
        used_cpu_sys: cpu.system / 1e6,
        used_cpu_user: cpu.user / 1e6,
        total_connections_received: accepted,
        total_commands_processed: services.commandCounts.values().reduce((a, b) => a + b),
      };
    }),
  };
  const protocol: ConnectionProtocol = {
    reject: (socket) => void (connections.has(socket) && socket.write(`-${TOO_MANY_CLIENTS.error}\r\n`)),
    isUnused: (socket, requestMs, nowMs) => connections.get(socket)!.isUnused(requestMs, nowMs),
  };
  const tls = certificate && createTlsServer({ ...SOCKET_OPTIONS, ...certificate });
  const server = tls ?? createServer(SOCKET_OPTIONS);
  gate.guard(server, protocol, () => TLS_REQUIRED);
  // Connections through a load balancer reach different nodes, and must not get the same ID.
  const firstId = randomInt(2 ** 47);
  server.on('connection', (socket) => {
    sockets.add(socket.once('close', () => sockets.delete(socket)));
  });
  server.on(tls ? 'secureConnection' : 'connection', (socket: Socket) => {
    connections.set(socket, new Connection(firstId + ++accepted, socket, services));
    socket.once('close', () => connections.delete(socket));
  });
  gate.drain.onSweep(() => {
    for (const connection of connections.values()) connection.drain();
  });

  return {
    server,
    statistics: {
      connections: () => connections.size,
      commandCounts: services.commandCounts,
      commits: services.executor.commits,
      collections: services.executor.store.counts,
      scriptStops: scripts.stops,
      pubsub: services.hub.counts,
    },
    catchUp: () => void services.sharedScripts.catchUp(),
    setCertificate: (next) => tls?.setSecureContext(next),
    async close(graceMs) {
      const timer = setTimeout(() => {
        for (const socket of sockets) socket.destroy();
      }, graceMs);
      const closed = new Promise((resolve) => server.close(resolve));
      const scriptTimer = setTimeout(() => scripts.stop(), SCRIPT_SHARE * graceMs);
      gate.drain.beginClosing();
      await closed;
      clearTimeout(scriptTimer);
      clearTimeout(timer);
      await scripts.close();
    },
  };
}
