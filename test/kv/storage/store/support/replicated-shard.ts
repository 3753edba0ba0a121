/** A two-replica shard that exposes state depending on restarts or apply rounds. */
import { expect } from 'vitest';
import {
  encodeCommand,
  isWrite,
  type KvCommand,
  type KvResult,
  type KvStateMachine,
  setTimestamp,
} from '../../../../../src/kv/storage/store/index.ts';
import type { SeededRandom } from '../../../../../src/seeded-random.ts';
import type { SlotRanges } from '../../../../../src/shardctrl/index.ts';
import { scanReport } from './checkpoints.ts';
import { Machine } from './machine.ts';

const MAX_ROUND = 8;
const RESTART = 0.1;
const SNAPSHOT = 0.05;

/**
 * The leader applies one entry per round. The follower uses random rounds and restarts. They occasionally swap roles.
 */
export class ReplicatedShard {
  readonly #random: SeededRandom;
  #leader: Machine;
  #follower: Machine;
  /** Entries until the follower's round ends. */
  #left = 1;
  /** Commands sent so far, excluding writes. */
  readonly #sent: Buffer[] = [];
  /** The timestamp of the next entry. */
  nowMs: number;

  private constructor(random: SeededRandom, nowMs: number, leader: Machine, follower: Machine) {
    this.#random = random;
    this.nowMs = nowMs;
    this.#leader = leader;
    this.#follower = follower;
  }

  static async create(random: SeededRandom, nowMs: number): Promise<ReplicatedShard> {
    return new ReplicatedShard(random, nowMs, await Machine.create(), await Machine.create());
  }

  /** The leader's state machine. */
  get machine(): KvStateMachine {
    return this.#leader.machine;
  }

  run(command: KvCommand): Promise<KvResult> {
    const data = encodeCommand(command, this.nowMs);
    if (!isWrite(command)) this.#sent.push(data);
    return this.#append(data);
  }

  /** Queues a command that `repeat` may deliver. */
  sendLate(command: KvCommand): void {
    this.#sent.push(encodeCommand(command, 0));
  }

  /** Delivers a late or duplicate command, usually a recent one. */
  async repeat(): Promise<void> {
    if (this.#sent.length === 0) return;
    const latest = this.#sent.slice(-this.#random.int(1, this.#sent.length));
    const data = Buffer.from(this.#random.pick(latest));
    setTimestamp(data, this.nowMs);
    await this.#append(data);
  }

  async #append(data: Buffer): Promise<KvResult> {
    await this.#leader.prepare(data);
    await this.#follower.prepare(data);
    const result = this.#leader.applyBytes(data);
    await this.#leader.endRound();
    expect(this.#follower.applyBytes(data)).toEqual(result);
    if (--this.#left === 0) await this.#endRound();
    return result;
  }

  async #endRound(): Promise<void> {
    await this.#follower.endRound();
    if (this.#random.chance(RESTART)) await this.#follower.reopen();
    if (this.#random.chance(SNAPSHOT)) this.#follower = await Machine.restoredFrom(this.#leader);
    this.#left = this.#random.int(1, MAX_ROUND);
  }

  async changeLeader(): Promise<void> {
    await this.#endRound();
    [this.#leader, this.#follower] = [this.#follower, this.#leader];
  }

  get #clockMs(): number {
    return Math.max(this.nowMs, this.machine.clockMs);
  }

  /** Expires everything due and checks that a fresh replica finds no more. Returns the count. */
  async expireAll(): Promise<number> {
    const gone = await this.expire(Number.POSITIVE_INFINITY);
    await this.#endRound();
    await this.#follower.reopen();
    expect(await this.#follower.machine.nextExpireCommand(this.#clockMs, 1)).toBeNull();
    return gone;
  }

  /** Expires one batch, which must be removed entirely. Returns its size. */
  async expire(limit: number): Promise<number> {
    const due = await this.machine.nextExpireCommand(this.#clockMs, limit);
    if (due === null) return 0;
    const keys = due.keys.length + due.idempotency.length;
    expect(await this.run(due)).toEqual({ kind: 'expired', keys });
    return keys;
  }

  /** Deletes some of the leader's unowned rows. */
  sweepSome(): Promise<void> {
    return this.#leader.sweep(3);
  }

  /** Applies one `forget` command. Returns false if there is none. */
  async forgetSome(): Promise<boolean> {
    const piece = this.machine.nextForgetCommand(this.#random.int(1, 12));
    if (piece === null) return false;
    expect(await this.run(piece)).toEqual({ kind: 'ok' });
    return true;
  }

  /** Checks that both replicas have equal, consistent rows and no data in the `gone` slots. */
  async check(gone: SlotRanges): Promise<void> {
    await this.#endRound();
    expect(this.#follower.machine.stateHash()).toBe(this.#leader.machine.stateHash());
    expect(await this.#follower.dump()).toEqual(await this.#leader.dump());
    expect((await scanReport(this, { records: true, gone })).findings).toEqual([]);
  }
}
