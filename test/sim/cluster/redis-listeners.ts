/** Serves the Redis protocol on simulated nodes. Everything behind the socket is production code. */
import { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';
import { RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import type { RedisLink } from '../../../src/kv/chaos/workloads/redis/client.ts';
import type { ClusterNode } from '../../../src/kv/node/index.ts';
import { Connection, type ConnectionServices } from '../../../src/kv/redis/connections/connection.ts';
import { ClientGate } from '../../../src/kv/server/admission/client-gate.ts';
import type { SeededRandom } from '../../../src/seeded-random.ts';
import type { SimClock, SimScheduler } from '../../support/clock.ts';
import { ProcessGone } from '../../support/process-gone.ts';
import { ROOT_TOKEN } from '../../support/sim-auth.ts';
import { sessionServices } from '../../support/sim-redis.ts';
import type { SimNode } from './sim-node.ts';

/** One end of a TCP connection, with the part of `net.Socket` that both ends use. Its send buffer never fills. */
class SimSocket extends EventEmitter {
  readonly remoteAddress = 'client';
  peer!: SimSocket;
  destroyed = false;
  /** Runs a function as a later event of this end's process, after a network delay. */
  readonly #later: (run: () => void) => void;
  /** Packets on their way to this end, in order. Null closes the connection. */
  readonly #inFlight: (Buffer | null)[] = [];
  readonly #unread: Buffer[] = [];
  #isPaused = false;

  constructor(later: (run: () => void) => void) {
    super();
    this.#later = later;
  }

  get writable(): boolean {
    return !this.destroyed;
  }

  get closed(): boolean {
    return this.destroyed;
  }

  get readableLength(): number {
    return this.#unread.reduce((sum, { length }) => sum + length, 0);
  }

  write(bytes: string): void {
    if (!this.destroyed) this.peer.#carry(Buffer.from(bytes, 'latin1'));
  }

  isPaused(): boolean {
    return this.#isPaused;
  }

  pause(): this {
    this.#isPaused = true;
    return this;
  }

  resume(): this {
    this.#isPaused = false;
    this.#later(() => this.#emitUnread());
    return this;
  }

  read(bytes: number): void {
    const unread = Buffer.concat(this.#unread.splice(0));
    if (unread.length > bytes) this.#unread.push(unread.subarray(bytes));
    if (bytes > 0) this.emit('data', unread.subarray(0, bytes));
  }

  unshift(chunk: Buffer): void {
    this.#unread.unshift(chunk);
  }

  destroy(): void {
    if (this.destroyed) return;
    this.destroyed = true;
    this.peer.#carry(null);
    this.#later(() => this.emit('close'));
  }

  readonly end = this.destroy;
  readonly destroySoon = this.destroy;

  #carry(packet: Buffer | null): void {
    this.#inFlight.push(packet);
    this.#later(() => {
      const oldest = this.#inFlight.shift();
      if (!oldest) return this.destroy();
      this.#unread.push(oldest);
      this.#emitUnread();
    });
  }

  #emitUnread(): void {
    while (this.#unread.length > 0 && !this.#isPaused && !this.destroyed) this.emit('data', this.#unread.shift());
  }
}

/** Admission control waits on real time, which no seed reproduces. This gate never makes a connection wait. */
export function openGate(): ClientGate {
  const gate = new ClientGate(2 ** 40, false);
  gate.admit = () => true;
  gate.clients.scheduler.quantumOf = () => Number.POSITIVE_INFINITY;
  gate.clients.scheduler.soon = () => {};
  Object.defineProperty(gate.clients.scheduler, 'isTurnOver', { value: false });
  return gate;
}

export class RedisListeners {
  readonly #scheduler: SimScheduler;
  readonly #random: SeededRandom;
  readonly #failed: (what: string) => void;
  readonly #services = new WeakMap<ClusterNode, ConnectionServices>();
  #lastId = 0;

  constructor(scheduler: SimScheduler, random: SeededRandom, failed: (what: string) => void) {
    this.#scheduler = scheduler;
    this.#random = random;
    this.#failed = failed;
  }

  /** Connects with the root token. Resolves to null if the node is down. */
  async connect(machine: SimNode): Promise<RedisLink | null> {
    const { node, clock } = machine;
    if (node === null || clock === null) return null;
    const later = (run: () => void): void => void this.#scheduler.after(this.#random.between(0.05, 1), run);
    const client = new SimSocket(later);
    const server = new SimSocket((run) => later(() => clock.run(run)));
    [client.peer, server.peer] = [server, client];
    const offCrash = machine.onCrash(() => server.destroy());
    server.once('close', offCrash);
    if (!this.#services.has(node)) this.#services.set(node, this.#newServices(node, clock));
    new Connection(++this.#lastId, server as unknown as Socket, this.#services.get(node)!);
    const resp = new RespClient(client as unknown as Socket);
    return resp.call('AUTH', ROOT_TOKEN).then(
      () => ({ node: machine.id, resp, resumedMs: () => clock.awakeSinceMs }),
      () => null,
    );
  }

  #newServices(node: ClusterNode, clock: SimClock): ConnectionServices {
    const error = ({ err }: { err?: Error }, message: string): void => {
      if (!(err instanceof ProcessGone)) this.#failed(`${message}: ${err?.stack}`);
    };
    return {
      ...sessionServices(node, () => clock.monotonicMs(), this.#random.bytes(9).toString('base64url')),
      clock,
      gate: openGate(),
      log: { isLevelEnabled: () => false, debug() {}, info() {}, error },
      metrics: { recordRequest() {} },
      tracer: undefined,
      commandCounts: new Map(),
    };
  }
}
