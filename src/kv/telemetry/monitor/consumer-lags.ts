/**
 * Finds how far the consumers of logs are behind, in the shards that this node leads. It reads stored positions, so it
 * also finds a consumer that has stopped. It works only when it is called, and that work is bounded.
 */
import type { Clock, Replica, ReplicaHost } from '../../../raft/index.ts';
import { consumerCursorOf, consumerOf } from '../../api/data/log-keys.ts';
import { lastPositionOf } from '../../api/format/log-stamp.ts';
import { readState, shardReplicas } from '../../cluster/replica/state-access.ts';
import { withTimeout } from '../../cluster/rpc/waiting.ts';
import type { KvStateMachine } from '../../storage/store/index.ts';

export const MAX_CONSUMERS = 1_000;
/** Consumers beyond `MAX_CONSUMERS` are only counted, and only up to this many. */
const MAX_COUNTED_CONSUMERS = 10_000;
/** Positions are short, but any value can be stored under a consumer's key. */
const MAX_READ_BYTES = 16 * 1024 * 1024;
/** How long a caller waits for a slow disk before it gets the previous reading. */
const WAIT_MS = 500;

export interface ConsumerLag {
  readonly log: Buffer;
  readonly name: Buffer;
  readonly lag: number;
}

interface ShardLags {
  readonly replica: Replica;
  readonly lags: readonly ConsumerLag[];
  /** The consumers that were not read because of a limit. */
  readonly omitted: number;
}

/** What a reading may still use. */
interface Budget {
  consumers: number;
  counted: number;
  bytes: number;
}

export class ConsumerLags {
  readonly #host: ReplicaHost;
  readonly #clock: Pick<Clock, 'after'>;
  #previous: readonly ShardLags[] = [];
  #reading: Promise<void> | null = null;

  constructor(host: ReplicaHost, clock: Pick<Clock, 'after'>) {
    this.#host = host;
    this.#clock = clock;
  }

  /** Concurrent calls share one reading. */
  async read(): Promise<readonly ShardLags[]> {
    this.#reading ??= this.#readShards().finally(() => {
      this.#reading = null;
    });
    await withTimeout(this.#clock, this.#reading, WAIT_MS, undefined);
    return this.#previous.filter(({ replica }) => replica.isReadyLeader);
  }

  async #readShards(): Promise<void> {
    const budget = { consumers: MAX_CONSUMERS, counted: MAX_COUNTED_CONSUMERS, bytes: MAX_READ_BYTES };
    const shards: ShardLags[] = [];
    for (const replica of shardReplicas(this.#host).sort((a, b) => a.group - b.group)) {
      if (!replica.isReadyLeader) continue;
      const found = await readState(this.#host, replica, (machine) => readShard(machine, budget));
      if (found !== null) shards.push({ replica, ...found });
    }
    this.#previous = shards;
  }
}

async function readShard(machine: KvStateMachine, budget: Budget): Promise<Omit<ShardLags, 'replica'>> {
  const readValue = async (key: Buffer): Promise<Buffer> => {
    const result = await machine.query(() => machine.lookup(key));
    if (result.kind !== 'found') return Buffer.alloc(0);
    budget.bytes -= result.record.value.length;
    return result.record.value;
  };
  const keys = await machine.consumerKeys(budget.counted);
  budget.counted -= keys.length;
  const lags: ConsumerLag[] = [];
  for (const [i, key] of keys.entries()) {
    if (budget.consumers <= 0 || budget.bytes <= 0) return { lags, omitted: keys.length - i };
    budget.consumers--;
    const log = consumerOf(key)?.log;
    const cursor = consumerCursorOf(await readValue(key));
    if (log === undefined || cursor === null) continue;
    // A consumer can store its position before the log has an entry.
    const last = lastPositionOf(await readValue(log)) ?? 0n;
    lags.push({ log, name: key.subarray(key.lastIndexOf('/') + 1), lag: Math.max(0, Number(last - cursor.position)) });
  }
  return { lags, omitted: 0 };
}
