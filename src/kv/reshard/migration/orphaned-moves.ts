/**
 * Recovers moves whose driver is gone, for example because the controller lost its quorum. Otherwise frozen slots would
 * stay unavailable, and exporting slots would accumulate dirty keys, until the controller returns.
 *
 * The source leader can safely take the driver's next step itself: the destination's log decides the outcome, and every
 * command is fenced by move id and round. See docs/design/migration.md.
 */
import type { Clock, GroupId } from '../../../raft/index.ts';
import {
  type CutoverRequest,
  eachSlot,
  type MoveId,
  ShardUnavailable,
  type SlotResponse,
  SlotState,
  slotsOf,
} from '../../../shardctrl/index.ts';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.ts';
import type { ShardClient } from '../../cluster/replica/shard-client.ts';
import type { CopyRequest } from '../../cluster/replica/shard-methods.ts';
import { delay } from '../../cluster/rpc/waiting.ts';
import type { MaintenanceTask } from '../../cluster/tasks/shard-maintenance.ts';
import { encodeCommand } from '../../storage/store/index.ts';
import type { LocalShards } from './local-shards.ts';
import type { OwnershipHints } from './ownership-hints.ts';

/** How long the driver gets to follow up on a cutover. Also the polling interval of recovery. */
const RECOVERY_INTERVAL_MS = 2_000;
/** An export is abandoned this long after the deadline of its last copy request. */
const ABANDONED_AFTER_MS = 120_000;
/** Higher than any round that a driver uses, so it is never installed. */
const LAST_ROUND = 1_000_000;
/** Shards are probed in parallel, because each one without a leader costs a full timeout. */
const PROBE_CONCURRENCY = 16;
/** Long enough for a commit on a slow or busy disk. */
const COMMAND_TIMEOUT_MS = 5_000;

interface OrphanedMovesOptions {
  readonly clock: Clock;
  readonly maps: Pick<ShardMapCache, 'epoch'>;
  readonly shards: Pick<LocalShards, 'leaderMachine' | 'slotCommand'>;
  readonly shardClient: ShardClient;
  readonly hints: Pick<OwnershipHints, 'broadcast'>;
  readonly failed: (error: unknown) => void;
}

type FrozenRound = Pick<CutoverRequest, 'from' | 'to' | 'move' | 'round' | 'slots'>;
/** A move begun under a previous leader. The source's replicated state does not record the destination. */
type Orphan = Omit<FrozenRound, 'to'>;

const roundKey = ({ move, round }: Pick<FrozenRound, 'move' | 'round'>): string => `${move}/${round}`;

export class OrphanedMoves {
  readonly adoptionTask: MaintenanceTask = {
    isDue: ({ machine }) => machine.countIn(SlotState.Exporting) + machine.countIn(SlotState.Frozen) > 0,
    run: ({ id }) => this.adopt(id),
  };
  readonly #options: OrphanedMovesOptions;
  readonly #watchedRounds = new Set<string>();
  /** For each exporting move, the monotonic time at which it counts as abandoned. */
  readonly #driverDeadlinesMs = new Map<MoveId, number>();

  constructor(options: OrphanedMovesOptions) {
    this.#options = options;
  }

  /** Records that the driver is alive, and aborts the move if no further request follows. */
  watchCopy({ from, to, move, slots, timeoutMs }: CopyRequest): void {
    const isWatched = this.#driverDeadlinesMs.has(move);
    this.#extendDriverDeadline(move, timeoutMs);
    if (!isWatched) this.#abortWhenAbandoned({ from, move, slots }, to).catch(this.#options.failed);
  }

  /** Runs `cutover`, and recovers the round if the driver does not follow up. */
  async watchCutover<T extends { readonly ok: boolean }>(round: FrozenRound, cutover: () => Promise<T>): Promise<T> {
    const key = roundKey(round);
    this.#watchedRounds.add(key);
    const response = await cutover();
    if (response.ok) this.#watchRound(round, this.#recoverFrozen(round));
    else this.#watchedRounds.delete(key);
    return response;
  }

  /** The round is dropped when the work ends, so that it can be adopted again after a leader change. */
  #watchRound(round: Orphan, work: Promise<void>): void {
    const key = roundKey(round);
    this.#watchedRounds.add(key);
    work.catch(this.#options.failed).finally(() => this.#watchedRounds.delete(key));
  }

  /**
   * Takes over the moves of previous leaders. Each is recovered independently, since one may be blocked on an
   * unreachable destination, or be installed and stay frozen until the controller returns.
   */
  async adopt(from: GroupId): Promise<void> {
    const frozen = (): Orphan[] =>
      this.#movesIn(from, SlotState.Frozen).filter((orphan) => !this.#watchedRounds.has(roundKey(orphan)));
    const before = new Set(frozen().map(roundKey));
    await delay(this.#options.clock, RECOVERY_INTERVAL_MS);
    for (const orphan of frozen()) if (before.has(roundKey(orphan))) this.#watchRound(orphan, this.#adoptRound(orphan));
    for (const orphan of this.#movesIn(from, SlotState.Exporting)) {
      if (this.#driverDeadlinesMs.has(orphan.move)) continue;
      this.#extendDriverDeadline(orphan.move, 0);
      this.#abortWhenAbandoned(orphan, null).catch(this.#options.failed);
    }
  }

  #movesIn(from: GroupId, state: SlotState): Orphan[] {
    const machine = this.#options.shards.leaderMachine(from);
    if (machine === null) return [];
    const all = [...eachSlot(machine.slotsInState(state))];
    return [...new Set(all.map((slot) => machine.moveOf(slot)))].map((move) => {
      const slots = all.filter((slot) => machine.moveOf(slot) === move);
      return { from, move, round: machine.freezeRoundOf(slots[0]!), slots: slotsOf(slots) };
    });
  }

  async #adoptRound(orphan: Orphan): Promise<void> {
    if (orphan.round === LAST_ROUND) return this.#abortWithoutDestination(orphan);
    const to = await this.#findDestination(orphan);
    if (typeof to === 'number') await this.#recoverFrozen({ ...orphan, to });
  }

  /**
   * Sends `fence` to the other shards; all but the destination respond `stale`. Returns `unknown` if no destination was
   * found and some shard did not respond.
   */
  async #findDestination({ from, move, round, slots }: Orphan): Promise<GroupId | 'none' | 'unknown'> {
    const others = this.#options.shardClient.destinationsOf(from);
    const fence = encodeCommand({ kind: 'fence', move, round, slots }, 0);
    let anyUnreachable = false;
    for (let at = 0; at < others.length; at += PROBE_CONCURRENCY) {
      const probes = others.slice(at, at + PROBE_CONCURRENCY).map(async (to) => {
        const outcome = await this.#sendCommand(to, fence);
        anyUnreachable ||= outcome === null;
        return outcome === null || outcome === 'stale' ? null : to;
      });
      // The first to confirm ends the search, since a shard that awaits its split never responds.
      const first = probes.map(async (probe) => (await probe) ?? Promise.all(probes).then(() => null));
      const found = (await Promise.race(first)) ?? (await Promise.all(probes)).find((to) => to !== null);
      if (typeof found === 'number') return found;
    }
    return anyUnreachable ? 'unknown' : 'none';
  }

  /**
   * Fences the round at the destination, then resumes serving. If the slots were installed instead, repeats the
   * ownership hint for nodes that missed it, because no map will show the new owner until the controller returns.
   */
  async #recoverFrozen({ from, to, move, round, slots }: FrozenRound): Promise<void> {
    const { clock, shards } = this.#options;
    const fence = encodeCommand({ kind: 'fence', move, round, slots }, 0);
    for (;;) {
      await delay(clock, RECOVERY_INTERVAL_MS);
      const machine = shards.leaderMachine(from);
      const slot = slots[0]![0];
      if (machine?.stateOf(slot) !== SlotState.Frozen || machine.moveOf(slot) !== move) return;
      if (machine.freezeRoundOf(slot) !== round) return;
      // The hint needs an epoch at which no later move of the slots is in the map. They cannot move on from the
      // destination until this shard has released them, so the current epoch is one.
      const epoch = this.#options.maps.epoch;
      const outcome = await this.#sendCommand(to, fence);
      if (outcome === 'ok') await shards.slotCommand(from, { kind: 'thaw', move, round, slots });
      else if (outcome === 'aborted') await shards.slotCommand(from, { kind: 'unfreeze', move, slots });
      else if (outcome === 'installed') this.#options.hints.broadcast({ slots, shard: to, epoch });
      else if (outcome !== null) return;
    }
  }

  /**
   * Aborts an export once its driver has missed its deadline. The slots are still served, so this is not urgent, and a
   * driver that was merely slow starts a new move.
   */
  async #abortWhenAbandoned({ from, move, slots }: Omit<Orphan, 'round'>, known: GroupId | null): Promise<void> {
    const { clock, shards } = this.#options;
    const abort = encodeCommand({ kind: 'abort_import', move, slots }, 0);
    const slot = slots[0]![0];
    for (let to = known; ;) {
      const machine = shards.leaderMachine(from);
      if (machine?.moveOf(slot) !== move) break;
      const state = machine.stateOf(slot);
      if (state !== SlotState.Exporting && state !== SlotState.Frozen) break;
      if (state === SlotState.Exporting && clock.monotonicMs() >= this.#driverDeadlinesMs.get(move)!) {
        // The search sends a Fence, which must not stop a live round. The slots are exporting, so their last round has
        // already ended, or is 0.
        const found = to ?? (await this.#findDestination({ from, move, round: machine.freezeRoundOf(slot), slots }));
        if (found === 'none') {
          // Nothing has been copied yet. The driver may be waiting to stay within the plan's rate limit.
          this.#extendDriverDeadline(move, 0);
          continue;
        }
        if (found !== 'unknown') to = found;
        const outcome = to === null ? null : await this.#sendCommand(to, abort);
        if (outcome === 'aborted') await shards.slotCommand(from, { kind: 'unfreeze', move, slots });
        else if (outcome === null) await this.#abortWithoutDestination({ from, move, slots });
      }
      await delay(clock, RECOVERY_INTERVAL_MS);
    }
    this.#driverDeadlinesMs.delete(move);
  }

  /**
   * Freezes with `LAST_ROUND`, then unfreezes. The freeze fails if a driver has frozen another round meanwhile. If it
   * succeeds, all earlier rounds were fenced and no later one can start, so no install is possible.
   */
  async #abortWithoutDestination({ from, move, slots }: Omit<Orphan, 'round'>): Promise<void> {
    const { shards } = this.#options;
    const slot = slots[0]![0];
    await shards.slotCommand(from, { kind: 'freeze', move, round: LAST_ROUND, slots });
    const machine = shards.leaderMachine(from);
    if (machine?.moveOf(slot) !== move || machine.freezeRoundOf(slot) !== LAST_ROUND) return;
    await shards.slotCommand(from, { kind: 'unfreeze', move, slots });
  }

  #extendDriverDeadline(move: MoveId, withinMs: number): void {
    this.#driverDeadlinesMs.set(move, this.#options.clock.monotonicMs() + withinMs + ABANDONED_AFTER_MS);
  }

  /** Returns null if the shard does not respond. */
  async #sendCommand(shard: GroupId, command: Buffer): Promise<SlotResponse['kind'] | null> {
    try {
      return (await this.#options.shardClient.page(shard, [command], COMMAND_TIMEOUT_MS)).kind;
    } catch (error) {
      if (error instanceof ShardUnavailable) return null;
      throw error;
    }
  }
}
