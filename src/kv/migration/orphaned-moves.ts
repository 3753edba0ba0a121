/**
 * Moves whose driver is gone. Slots that were frozen or copied when the controller lost its majority would stay so until it is back: refused to
 * clients, or noted by every replica at each change. What the driver does next anyhow may be done by anybody, for the destination's
 * word decides, and each step is fenced by move and round; so the leader of the source goes on by itself. The driver finds it done.
 */
import type { Clock, GroupId } from '../../raft/index.js';
import {
  type CutoverRequest,
  eachSlot,
  type MoveId,
  ShardUnavailable,
  type SlotCommand,
  type SlotResponse,
  SlotState,
  slotsOf,
} from '../../shardctrl/index.js';
import type { ShardClient } from '../replica/shard-client.js';
import type { CopyRequest, OwnershipHint } from '../replica/shard-methods.js';
import { delay } from '../rpc/waiting.js';
import { encodeCommand, type KvStateMachine } from '../store/index.js';

/** So long the controller's driver has for what follows a cut-over; then whoever froze the slots goes on by itself, and looks as often. */
const RECOVERY_INTERVAL_MS = 2_000;
/** Nobody has asked for a copy for so long: the driver has gone, and there is no other. */
const ABANDONED_AFTER_MS = 120_000;
/** Above those of all drivers, so that nobody ever installs it. */
const LAST_ROUND = 1_000_000;
/** Of shards that may be the destination: many may have no leader, and each is waited for. */
const PROBE_CONCURRENCY = 16;
/** For what one shard says of one command: with disks that are slow or busy a commit takes longer than a second, and is asked for again. */
const COMMAND_TIMEOUT_MS = 5_000;

export interface OrphanedMovesOptions {
  readonly clock: Clock;
  readonly caller: ShardClient;
  /** The state of a shard that is led here; undefined: it is not. */
  readonly led: (shard: GroupId) => KvStateMachine | undefined;
  /** Into the log of a shard that is led here. */
  readonly slotCommand: (shard: GroupId, command: SlotCommand) => Promise<unknown>;
  /** Of this node's map. */
  readonly epoch: () => number;
  /** Another shard serves these slots now, which this node's replica has given. */
  readonly arrived: (news: OwnershipHint) => void;
  readonly failed: (error: unknown) => void;
}

type FrozenRound = Pick<CutoverRequest, 'from' | 'to' | 'move' | 'round' | 'slots'>;
/** Whoever has frozen or copied them knew for which shard. */
type Orphan = Omit<FrozenRound, 'to'>;

const roundKey = ({ move, round }: Pick<FrozenRound, 'move' | 'round'>): string => `${move}/${round}`;

export class OrphanedMoves {
  readonly #options: OrphanedMovesOptions;
  /** Rounds that were frozen here, or by an earlier leader, and are seen to here. */
  readonly #watchedRounds = new Set<string>();
  /** By move that is exported here: from when on its driver is missed (monotonic). */
  readonly #driverDeadlinesMs = new Map<MoveId, number>();

  constructor(options: OrphanedMovesOptions) {
    this.#options = options;
  }

  /** The driver is there, and has so long for the copy that it asks for. */
  watchCopy({ from, to, move, slots, timeout_ms: timeoutMs }: CopyRequest): void {
    const isWatched = this.#driverDeadlinesMs.has(move);
    this.#extendDriverDeadline(move, timeoutMs);
    if (!isWatched) this.#abortWhenAbandoned({ from, move, slots }, to).catch(this.#options.failed);
  }

  /** `cutOver` freezes slots: what follows comes about with or without a driver. */
  async watchCutover<T extends { readonly ok: boolean }>(order: FrozenRound, cutover: () => Promise<T>): Promise<T> {
    const key = roundKey(order);
    this.#watchedRounds.add(key);
    const response = await cutover();
    if (response.ok) this.#watchRound(order, this.#recoverFrozen(order));
    else this.#watchedRounds.delete(key);
    return response;
  }

  /** Whoever comes to lead again later is an heir like any other. */
  #watchRound(round: Orphan, work: Promise<void>): void {
    const key = roundKey(round);
    this.#watchedRounds.add(key);
    work.catch(this.#options.failed).finally(() => this.#watchedRounds.delete(key));
  }

  /**
   * Whoever has frozen or copied slots may have gone together with the driver. Each round is seen to by itself: of several one may wait
   * for a destination that is away, or be installed, and stay frozen until the controller is back.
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

  /** Whose slots are in this state here. */
  #movesIn(from: GroupId, state: SlotState): Orphan[] {
    const machine = this.#options.led(from);
    if (machine === undefined) return [];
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
   * Bar means something only to the shard that imports the slots, and is `stale` to all others. `silent`: who might know of it does not
   * answer, and is asked again later.
   */
  async #findDestination({ from, move, round, slots }: Orphan): Promise<GroupId | 'nobody' | 'silent'> {
    const others = this.#options.caller.othersThan(from);
    const fence = encodeCommand({ kind: 'bar', move, round, slots }, 0);
    let anyUnreachable = false;
    for (let at = 0; at < others.length; at += PROBE_CONCURRENCY) {
      const candidates = others.slice(at, at + PROBE_CONCURRENCY);
      const outcomes = await Promise.all(candidates.map((to) => this.#sendCommand(to, fence)));
      const found = candidates.find((_, i) => outcomes[i] !== null && outcomes[i] !== 'stale');
      if (found !== undefined) return found;
      anyUnreachable ||= outcomes.includes(null);
    }
    return anyUnreachable ? 'silent' : 'nobody';
  }

  /**
   * Bar, and only then Thaw; or Unfreeze, once the import is known to be aborted. Where the slots are installed, no map says so before
   * the controller is back: nodes that have missed the news, or have started since, are told again.
   */
  async #recoverFrozen({ from, to, move, round, slots }: FrozenRound): Promise<void> {
    const { clock, slotCommand } = this.#options;
    const fence = encodeCommand({ kind: 'bar', move, round, slots }, 0);
    for (;;) {
      await delay(clock, RECOVERY_INTERVAL_MS);
      const machine = this.#options.led(from);
      const slot = slots[0]![0];
      if (machine?.stateOf(slot) !== SlotState.Frozen || machine.moveOf(slot) !== move) return;
      if (machine.freezeRoundOf(slot) !== round) return;
      // While they are frozen here they have gone no further than to the destination.
      const epoch = this.#options.epoch();
      const outcome = await this.#sendCommand(to, fence);
      if (outcome === 'ok') await slotCommand(from, { kind: 'thaw', move, round, slots });
      else if (outcome === 'aborted') await slotCommand(from, { kind: 'unfreeze', move, slots });
      else if (outcome === 'installed') this.#options.arrived({ slots, shard: to, epoch });
      else if (outcome !== null) return;
    }
  }

  /**
   * The same where nothing is frozen: as long as slots are exported, every replica here notes what changes in them, and nobody may come to
   * fetch it for days. They are served meanwhile, so there is no hurry, and a driver that was only slow tries again. Nor does it need the
   * destination, which may be what everybody waits for.
   */
  async #abortWhenAbandoned({ from, move, slots }: Omit<Orphan, 'round'>, known: GroupId | null): Promise<void> {
    const { clock, slotCommand } = this.#options;
    const abort = encodeCommand({ kind: 'abort_import', move, slots }, 0);
    const slot = slots[0]![0];
    for (let to = known; ; ) {
      const machine = this.#options.led(from);
      if (machine?.moveOf(slot) !== move) break;
      const state = machine.stateOf(slot);
      if (state !== SlotState.Exporting && state !== SlotState.Frozen) break;
      if (state === SlotState.Exporting && clock.monotonicMs() >= this.#driverDeadlinesMs.get(move)!) {
        // What is exported is in no round that could be barred any more: this one is over, or 0.
        const found = to ?? (await this.#findDestination({ from, move, round: machine.freezeRoundOf(slot), slots }));
        if (found === 'nobody') {
          // Nothing has been copied yet: a driver may keep to the rate of its plan.
          this.#extendDriverDeadline(move, 0);
          continue;
        }
        if (found !== 'silent') to = found;
        const outcome = to === null ? null : await this.#sendCommand(to, abort);
        if (outcome === 'aborted') await slotCommand(from, { kind: 'unfreeze', move, slots });
        else if (outcome === null) await this.#abortWithoutDestination({ from, move, slots });
      }
      await delay(clock, RECOVERY_INTERVAL_MS);
    }
    this.#driverDeadlinesMs.delete(move);
  }

  /**
   * Without the destination's word. A driver may freeze the slots at any moment, and have them installed; but Freeze is refused where another
   * round is frozen. Where it is not, all rounds before were barred, this one is nobody's, and none comes after it.
   */
  async #abortWithoutDestination({ from, move, slots }: Omit<Orphan, 'round'>): Promise<void> {
    const { led, slotCommand } = this.#options;
    const slot = slots[0]![0];
    await slotCommand(from, { kind: 'freeze', move, round: LAST_ROUND, slots });
    const machine = led(from);
    if (machine?.moveOf(slot) !== move || machine.freezeRoundOf(slot) !== LAST_ROUND) return;
    await slotCommand(from, { kind: 'unfreeze', move, slots });
  }

  #extendDriverDeadline(move: MoveId, withinMs: number): void {
    this.#driverDeadlinesMs.set(move, this.#options.clock.monotonicMs() + withinMs + ABANDONED_AFTER_MS);
  }

  /** null: it does not answer. */
  async #sendCommand(shard: GroupId, command: Buffer): Promise<SlotResponse['kind'] | null> {
    try {
      return (await this.#options.caller.page(shard, [command], COMMAND_TIMEOUT_MS)).kind;
    } catch (error) {
      if (error instanceof ShardUnavailable) return null;
      throw error;
    }
  }
}
