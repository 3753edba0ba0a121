/** Connections of the Redis protocol to a simulated cluster, without sockets. */

import { UNLIMITED } from '../../src/kv/api/limits/allowance.ts';
import { parseReply, type Resp } from '../../src/kv/chaos/support/resp-client.ts';
import type { ClusterNode } from '../../src/kv/node/index.ts';
import { ServerFigures } from '../../src/kv/redis/connections/server-figures.ts';
import { ClientSession, type SessionServices } from '../../src/kv/redis/connections/session.ts';
import { encodeReply, type Reply } from '../../src/kv/redis/protocol/reply.ts';
import { Hub } from '../../src/kv/redis/pubsub/hub.ts';
import { ScriptCache } from '../../src/kv/redis/scripts/script-cache.ts';
import { SharedScripts } from '../../src/kv/redis/scripts/shared-scripts.ts';
import { Executor } from '../../src/kv/redis/steps/executor.ts';
import type { ScriptRunner } from '../../src/kv/redis/steps/step.ts';
import { SeededRandom } from '../../src/seeded-random.ts';
import type { SimCluster } from './sim-cluster.ts';

type Command = string | readonly (string | number)[];

const NO_SCRIPTS: ScriptRunner = { run: () => Promise.reject(new Error('no script runner')) };

/** Creates what the connections to one process share. `uniqueId` is as for `Store`. */
export function sessionServices(
  { kv, auth }: ClusterNode,
  monotonicMs: () => number,
  uniqueId: string,
  scripts = NO_SCRIPTS,
): SessionServices {
  const random = new SeededRandom(uniqueId);
  const base = { kv, valueBytes: 1_048_576, monotonicMs };
  return {
    ...base,
    auth,
    hub: new Hub(kv, monotonicMs, (work) => work()),
    version: 'test',
    sharedScripts: new SharedScripts(new ScriptCache(), kv.peers),
    figures: new ServerFigures(kv, monotonicMs, () => ({ connected_clients: 1 })),
    executor: new Executor({ ...base, scripts, uniqueId, random: () => random.next() }),
  };
}

export class SimRedis {
  readonly #cluster: SimCluster;
  readonly #scripts: ScriptRunner;
  readonly #listeners = new Map<object, SessionServices>();
  #connections = 0;

  constructor(cluster: SimCluster, scripts = NO_SCRIPTS) {
    this.#cluster = cluster;
    this.#scripts = scripts;
  }

  /** Returns what the connections to a node share. A restarted node has new ones. */
  listener(id: string): SessionServices {
    const node = this.#cluster.node(id);
    const services =
      this.#listeners.get(node) ??
      sessionServices(node, () => this.#cluster.scheduler.nowMs, `listener${this.#listeners.size}.`, this.#scripts);
    this.#listeners.set(node, services);
    return services;
  }

  connect(id: string, address?: string): SimConnection {
    return new SimConnection(this.#cluster, this.listener(id), ++this.#connections, address);
  }
}

/** A command may be one string with spaces between its arguments. */
export class SimConnection {
  /** What has been pushed to it. */
  readonly messages: Resp[] = [];
  isEnded = false;
  readonly #cluster: SimCluster;
  readonly #session: ClientSession;
  readonly #replies: Resp[] = [];

  constructor(cluster: SimCluster, services: SessionServices, id: number, address?: string) {
    this.#cluster = cluster;
    const decode = (reply: Reply): Resp => parseReply(encodeReply(reply, this.#session.protocol))![0];
    this.#session = new ClientSession(services, {
      id,
      address,
      onCaller() {},
      onAuthenticated() {},
      admit() {},
      end: () => {
        this.isEnded = true;
      },
      holdPushes() {},
      push: (reply) => this.messages.push(decode(reply)) > 0,
      openAccount: () => {
        const { name, limits } = this.#session.caller.principal!;
        const allowance = { ...UNLIMITED, client: name, maxWatches: limits.watches ?? UNLIMITED.maxWatches };
        return { allowance, inTurn: (work) => work(), release() {} };
      },
      reply: (reply) => {
        const isSequence = typeof reply === 'object' && reply !== null && 'sequence' in reply;
        this.#replies.push(...(isSequence ? reply.sequence : [reply]).map(decode));
      },
    });
  }

  /** Sends a pipeline. Somebody else must advance the time. */
  async send(...commands: Command[]): Promise<Resp[]> {
    const session = this.#session;
    const left = commands.map((command) => (typeof command === 'string' ? command.split(' ') : command.map(String)));
    session.beginPipeline();
    while (left.length > 0 || session.hasPending) {
      while (left.length > 0 && session.acceptsRequests) session.accept(left.shift()!, this.#cluster.scheduler.nowMs);
      const { caller } = session;
      const inTurn = (work: () => void): void => work();
      await session.advance({ caller, allowance: UNLIMITED, span: undefined, isCancelled: () => false, inTurn });
    }
    return this.#replies.splice(0);
  }

  /** Sends a pipeline, and advances the time until it is answered. */
  run(...commands: Command[]): Promise<Resp[]> {
    return this.#cluster.settle(this.send(...commands), 60_000);
  }

  async call(command: Command): Promise<Resp> {
    return (await this.run(command))[0]!;
  }
}
