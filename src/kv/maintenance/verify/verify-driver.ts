/**
 * Runs scheduled verification on the controller leader: one shard at a time, the one that has been due the longest
 * first. Results go into the controller's log, so a new leader repeats at most one shard. See docs/design/node.md.
 */
import type { GroupId, NodeId } from '../../../raft/index.ts';
import { type DriverOptions, LeaderScope, type ShardEntry, shardName } from '../../../shardctrl/index.ts';
import { dueMs } from './schedule.ts';
import { shardResult } from './shard-result.ts';
import type { ShardVerification } from './shard-verification.ts';
import type { VerifyService } from './verify-service.ts';

const POLL_MS = 1_000;
/** The pause between two shards. Even an empty shard costs CPU time and two log entries. */
const PAUSE_MS = 250;
/** How long a shard is passed over after an attempt, so that one whose members stay busy does not block the rest. */
const BACKOFF_MS = 5_000;

interface VerifyDriverOptions extends DriverOptions {
  readonly verifier: Pick<VerifyService, 'createScheduled' | 'rebuildCorrupt'>;
  readonly isDown: (node: NodeId) => boolean;
  /** The cluster time, or null while it is not synced. */
  readonly nowMs: () => number | null;
}

/** Starts the driver and returns a function that stops it. */
export function startVerifyDriver(options: VerifyDriverOptions): () => void {
  const driver = new VerifyDriver(options);
  void driver.run();
  return () => driver.stop();
}

class VerifyDriver {
  readonly #options: VerifyDriverOptions;
  readonly #scope: LeaderScope;
  /** For each shard that this leader has tried, the cluster time before which it is not tried again. */
  readonly #retryMs = new Map<GroupId, number>();
  #running: ShardVerification | null = null;

  constructor(options: VerifyDriverOptions) {
    this.#options = options;
    this.#scope = new LeaderScope(options);
  }

  async run(): Promise<void> {
    const scope = this.#scope;
    scope.reconcileOnChange(() => this.#cancelUnlessDue());
    while (!scope.ended) await scope.supervise('scheduled verification', this.#step());
  }

  stop(): void {
    this.#scope.end();
    this.#running?.cancel();
  }

  /** The shards to verify now, longest due first. Null while the time is unknown. */
  #dueShards(): ShardEntry[] | null {
    const nowMs = this.#options.nowMs();
    if (nowMs === null) return null;
    const state = this.#scope.controller.state();
    const timeOf = (shard: ShardEntry) =>
      Math.max(dueMs(state, shard, this.#options.isDown), this.#retryMs.get(shard.id) ?? 0);
    const due = state
      .map()!
      .shards.map((shard) => ({ shard, atMs: timeOf(shard) }))
      .filter(({ atMs }) => atMs <= nowMs);
    return due.sort((a, b) => a.atMs - b.atMs).map(({ shard }) => shard);
  }

  /** A shard stops being due if the setting changes, data begins to move, or a requested run has verified it. */
  #cancelUnlessDue(): void {
    const running = this.#running;
    if (running !== null && this.#dueShards()?.every(({ id }) => id !== running.task.shard)) running.cancel();
  }

  async #step(): Promise<void> {
    const shard = this.#dueShards()?.[0];
    if (shard === undefined) return this.#scope.sleep(POLL_MS);
    try {
      await this.#verify(shard);
    } finally {
      this.#running = null;
      this.#retryMs.set(shard.id, (this.#options.nowMs() ?? 0) + BACKOFF_MS);
    }
    this.#scope.throwIfEnded();
    const state = this.#scope.controller.state();
    for (const id of this.#retryMs.keys()) if (state.verification(id) === undefined) this.#retryMs.delete(id);
    await this.#scope.sleep(PAUSE_MS);
  }

  async #verify(shard: ShardEntry): Promise<void> {
    const { verifier, controller, event } = this.#options;
    const map = controller.state().map()!;
    const before = controller.state().verification(shard.id)!;
    const verification = verifier.createScheduled(shard);
    this.#running = verification;
    await verification.run();
    if (verification.cancelled) return;
    const repair = verification.differences.length > 0 ? await verifier.rebuildCorrupt(map, verification) : undefined;
    await this.#scope.propose(shardResult(shard, verification, repair));
    // Only new and cleared differences are logged. With many shards, logging every result would flood the log.
    const { result, detail } = controller.state().verification(shard.id) ?? before;
    const fields = { shard: shardName(shard.id) };
    if (result === 'differences' && (detail !== before.detail || repair?.state === 'started')) {
      event('error', `scheduled verification found differences in ${fields.shard}: ${detail}`, fields);
    } else if (result === 'clean' && before.result === 'differences') {
      event('info', `scheduled verification found ${fields.shard} clean again`, fields);
    }
  }
}
