/** Pipelines with MULTI, WATCH, SELECT and FLUSHDB over the Redis protocol. See docs/design/simulator.md for the checks. */
import type { SeededRandom } from '../../../../seeded-random.ts';
import { RespClient } from '../../support/resp-client.ts';
import type { Workload } from '../workload.ts';
import { ListShortener, type StepCall } from './calls.ts';
import { redisChecker } from './checker.ts';
import { type Connect, RedisClient, type RedisEnvironment } from './client.ts';
import { command, isWrite, Pipelines, SHARED_DATABASES, type Step, single } from './pipelines.ts';

const CLIENTS = 4;
const DATABASES = 16;
/** A final pipeline may meet a node that is lost, or a leadership transfer. */
const MAX_FINAL_ATTEMPTS = 10;

const hasCommitted = (calls: readonly StepCall[], steps: readonly Step[]): boolean =>
  calls.length > 0 && calls.slice(-steps.length).every(({ outcome }) => outcome === 'committed');

export class RedisWorkload {
  /** The steps with writes that have committed, not counting those of `finish`. */
  writes = 0;
  readonly #env: RedisEnvironment;
  readonly #pipelines: Pipelines;
  readonly #lists = new ListShortener();
  /** The clients, by the database that each has to itself. */
  readonly #clients = new Map<number, RedisClient>();

  constructor(env: RedisEnvironment) {
    this.#env = env;
    this.#pipelines = new Pipelines(env.prefix);
  }

  /** Adds a client, and returns a function that runs its next pipeline. */
  addClient(random: SeededRandom, connect: Connect): () => Promise<void> {
    const [own, client] = this.#newClient(random, connect);
    return async () => {
      await client.open();
      const calls = await this.#sendRandom(client, random, own);
      this.writes += calls.filter(
        ({ input, outcome }) => outcome === 'committed' && input.step.commands.some(isWrite),
      ).length;
      // Most connections stay open after an error, so that any state that the error has left behind shows.
      if (random.chance(calls.some(({ error }) => error !== undefined) ? 0.25 : 0.05)) client.close();
    };
  }

  #newClient(random: SeededRandom, connect: Connect): [number, RedisClient] {
    const own = SHARED_DATABASES.length + this.#clients.size;
    if (own >= DATABASES) throw new Error('invariant: each client has a database of its own');
    const client = new RedisClient(`c${own}`, this.#env, random, connect, this.#lists);
    this.#clients.set(own, client);
    return [own, client];
  }

  async #sendRandom(client: RedisClient, random: SeededRandom, own: number): Promise<StepCall[]> {
    const database = client.database === own ? random.pick(SHARED_DATABASES) : client.database;
    const kind = random.pick(['mixed', 'mixed', 'mixed', 'reads', 'flush', 'watched'] as const);
    const steps = this.#pipelines[kind](random, database, own);
    if (kind !== 'watched' || random.chance(0.3)) return client.send(steps);
    // An application waits for the value of the watched key before it sends the block. EXEC ends the WATCH even if it
    // fails, so the block is not sent again.
    const reads = steps.slice(0, -1);
    const calls = await client.send(reads);
    if (hasCommitted(calls, reads)) return [...calls, ...(await client.sendOnce(steps.slice(-1)))];
    client.close();
    return calls;
  }

  /**
   * Reads all keys on a recovered cluster. A node that rejected every command would have a valid history, so each kind
   * of pipeline must also succeed.
   * @throws if a pipeline keeps failing
   */
  async finish(random: SeededRandom, connect: Connect): Promise<void> {
    const [own, client] = this.#newClient(random, connect);
    const pipelines = this.#pipelines;
    try {
      for (const kind of ['mixed', 'flush', 'watched'] as const)
        await this.#commit(client, () => pipelines[kind](random, 0, own));
      for (const database of this.#clients.keys())
        await this.#commit(client, () => [single(command(database, 'MGET', ...pipelines.registers))]);
      for (const block of pipelines.finalBlocks()) await this.#commit(client, () => [block]);
    } finally {
      this.close();
    }
  }

  async #commit(client: RedisClient, draw: () => Step[]): Promise<void> {
    for (let attempt = 1; ; attempt++) {
      const steps = draw();
      await client.open();
      const calls = await client.send(steps);
      if (hasCommitted(calls, steps)) return;
      const failed = calls.find(({ error }) => error !== undefined);
      if (attempt === MAX_FINAL_ATTEMPTS)
        throw new Error(`no progress: ${failed ? `${failed.name} got ${failed.error}` : 'cannot connect'}`);
      client.close();
    }
  }

  close(): void {
    for (const client of this.#clients.values()) client.close();
  }
}

export const REDIS: Workload = {
  name: 'redis',
  description: 'Redis pipelines with MULTI, WATCH, SELECT and FLUSHDB; applied in order, once and in time',
  // It flushes databases, which may hold other data on an existing cluster.
  needsTestbed: true,
  needsFinish: true,
  // It pauses between the packets of a pipeline.
  isUnmeasured: true,
  clients: CLIENTS,
  start(context) {
    const { testbed, random } = context;
    if (testbed === null) throw new Error('invariant: the Redis workload has a testbed');
    const workload = new RedisWorkload(context);
    const connect: Connect = () => {
      const id = random.pick(testbed.ids);
      return RespClient.connect(testbed.cluster.node(id).redis!).then(
        (resp) => ({ node: id, resp, resumedMs: () => testbed.resumedMs.get(id) ?? 0 }),
        () => null,
      );
    };
    const steps = Array.from({ length: CLIENTS }, (_, i) => workload.addClient(random.fork(i), connect));
    return {
      step: ({ index }) => steps[index]!(),
      finish: () => workload.finish(random, connect),
      close: () => workload.close(),
    };
  },
  // On a saturated machine, a command can wait for seconds before its timeout begins.
  checker: (env) => redisChecker({ ...env, lateMs: env.limitMs }),
};
