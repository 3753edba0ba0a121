/**
 * A seeded run of three shards with client writes, concurrent moves, late and duplicate commands, leader changes and
 * clock skew. One slot is checked after every step.
 */
import { expect } from 'vitest';
import type { Condition, WriteCommand } from '../../../../../src/kv/api/data/keys.ts';
import { SeededRandom } from '../../../../../src/seeded-random.ts';
import { containsSlot, slotOfKey, slotsOf, subtractSlots } from '../../../../../src/shardctrl/index.ts';
import { ClientModel } from './client-model.ts';
import { del, EVERYTHING, idempotencyOf, put } from './commands.ts';
import { RandomMove } from './random-move.ts';
import { ReplicatedShard } from './replicated-shard.ts';

const bytes = (text: string): Buffer => Buffer.from(text, 'latin1');
/** One slot each. */
const TAGS = ['{a}', '{b}', '{c}', '{d}'];
const SLOTS = TAGS.map((tag) => slotOfKey(bytes(tag))).sort((a, b) => a - b);
/** Includes prefixes of other keys and the last keys of a slot, to exercise range boundaries. */
const ENDINGS = ['', '\0', '\0\0', 'k', 'k\0', 'k1', 'z'.repeat(100), '\xff', '\xff\xff'];
const KEYS = TAGS.flatMap((tag) => ENDINGS.map((ending) => bytes(tag + ending))).sort(Buffer.compare);

const TTLS_MS = [0, 0, 0, 30, 500, 900_000, 3_153_600_000_000];
/** The longest wait expires idempotency records. */
const WAITS_MS = [1, 20, 400, 100_000, 600_000, 900_000];
/** Few values, so that records often differ only in revision. */
const VALUES = ['', 'v', 'w'.repeat(40)];
const CONTENT_TYPES = ['text/plain', 'x/y', ''];
/** The initial clock of each shard. */
const CLOCKS_MS = [1_000_000, 1_030_000, 1_002_000];
const MAX_SETTLE_STEPS = 2_000;

export type Counts = Record<'given' | 'aborted' | 'expired', number>;

export class RandomShards {
  readonly #random: SeededRandom;
  readonly #clients = new ClientModel();
  /** The latest clock value seen for each slot. */
  readonly #clocks = new Map<number, number>();
  #shards: readonly ReplicatedShard[] = [];
  #moves: RandomMove[] = [];
  #moveCount = 0;
  /** Counts completed moves, aborted moves and expired records. */
  readonly counts: Counts = { given: 0, aborted: 0, expired: 0 };

  private constructor(seed: number) {
    this.#random = new SeededRandom(seed);
  }

  static async create(seed: number): Promise<RandomShards> {
    const made = new RandomShards(seed);
    made.#shards = await Promise.all(CLOCKS_MS.map((nowMs, i) => ReplicatedShard.create(made.#random.fork(i), nowMs)));
    await made.#shards[0]!.run({ kind: 'init', slots: EVERYTHING });
    return made;
  }

  async step(): Promise<void> {
    const shard = this.#random.pick(this.#shards);
    const dice = this.#random.next();
    if (dice < 0.35) await this.#write();
    else if (dice < 0.4) this.#wait();
    else if (dice < 0.45) this.counts.expired += await shard.expire(this.#random.int(1, 5));
    else if (dice < 0.55) await shard.repeat();
    else if (dice < 0.61) await shard.sweepSome();
    else if (dice < 0.63) await shard.forgetSome();
    else if (dice < 0.65) await shard.changeLeader();
    else if (dice < 0.7) this.#planMove();
    else await this.#moveOn();
    this.#checkSlot(this.#random.pick(SLOTS));
  }

  #wait(): void {
    const ms = this.#random.pick(WAITS_MS);
    for (const shard of this.#shards) shard.nowMs += ms;
  }

  /** The owner applies the write, and other shards must reject it. */
  async #write(): Promise<void> {
    const key = this.#random.pick(KEYS);
    const owner = this.#ownerOf(slotOfKey(key));
    const command = this.#randomWrite(key, owner?.machine.clockMs ?? 0);
    for (const shard of this.#random.shuffle(this.#shards)) {
      if (shard !== owner && this.#random.chance(0.8)) continue;
      if (shard === owner) await this.#writeTo(owner, command);
      else expect((await shard.run(command)).kind).toBe('not_serving');
    }
  }

  /** A change must alter the slot's digest, on which install relies. */
  async #writeTo(owner: ReplicatedShard, command: WriteCommand): Promise<void> {
    const slot = slotOfKey(command.key);
    const before = owner.machine.slotTotals([[slot, slot]]).digest;
    const result = await owner.run(command);
    this.#clients.judge(command, result, owner.machine.clockMs);
    const { digest } = owner.machine.slotTotals([[slot, slot]]);
    if (command.idempotency === null && result.kind === 'stored') expect(digest).not.toBe(before);
  }

  #randomWrite(key: Buffer, clockMs: number): WriteCommand {
    const random = this.#random;
    const condition = this.#randomCondition(key, clockMs);
    const idempotency = random.chance(0.5) ? idempotencyOf(`t${random.int(1, 4)}`, random.int(1, 3)) : null;
    if (random.chance(0.45)) return { ...del('', { condition }), key, idempotency };
    const [contentType, ttlMs] = [random.pick(CONTENT_TYPES), random.pick(TTLS_MS)];
    return { ...put('', random.pick(VALUES), { condition, contentType, ttlMs }), key, idempotency };
  }

  #randomCondition(key: Buffer, clockMs: number): Condition {
    const kind = this.#random.pick(['none', 'none', 'none', 'exists', 'absent', 'revision'] as const);
    if (kind !== 'revision') return { kind };
    const current = this.#clients.recordOf(key, clockMs)?.revision ?? 5;
    return { kind, revision: this.#random.chance(0.7) ? current : this.#random.int(1, 100) };
  }

  #planMove(): void {
    const free = SLOTS.filter((slot) => !this.#moves.some(({ slots }) => containsSlot(slots, slot)));
    if (free.length === 0) return;
    const from = this.#ownerOf(this.#random.pick(free))!;
    const slots = free.filter((slot) => from.machine.serves(slot) && this.#random.chance(0.7));
    if (slots.length === 0) return;
    const to = this.#random.pick(this.#shards.filter((shard) => shard !== from));
    this.#moves.push(new RandomMove(this.#random, ++this.#moveCount, slotsOf(slots), from, to));
  }

  async #moveOn(): Promise<void> {
    if (this.#moves.length === 0) return;
    const move = this.#random.pick(this.#moves);
    await move.step();
    if (move.phase !== 'given' && move.phase !== 'aborted') return;
    this.counts[move.phase]++;
    this.#moves = this.#moves.filter((other) => other !== move);
  }

  /** A slot has at most one owner, and none during cutover. */
  #ownerOf(slot: number): ReplicatedShard | undefined {
    const owners = this.#shards.filter(({ machine }) => machine.serves(slot));
    if (owners.length > 1) throw new Error(`slot ${slot} has ${owners.length} owners`);
    if (owners.length === 0 && !this.#moves.some(({ slots }) => containsSlot(slots, slot)))
      throw new Error(`slot ${slot} has no owner, and is in no move`);
    return owners[0];
  }

  /** Checks a slot against the model. Its clock must not go backwards, or expired keys would reappear. */
  #checkSlot(slot: number): void {
    const owner = this.#ownerOf(slot);
    if (owner === undefined) return;
    const { clockMs } = owner.machine;
    const beforeMs = this.#clocks.get(slot) ?? 0;
    if (clockMs < beforeMs) throw new Error(`slot ${slot}: time goes back from ${beforeMs} to ${clockMs}`);
    this.#clocks.set(slot, clockMs);
    for (const key of KEYS) if (slotOfKey(key) === slot) this.#clients.checkLookup(owner.machine, key);
  }

  /** Checks lists, expiry and replica consistency. */
  async check(): Promise<void> {
    for (const slot of SLOTS) this.#checkSlot(slot);
    for (const shard of this.#shards) {
      this.counts.expired += await shard.expireAll();
      await this.#checkList(shard);
      await shard.check([]);
    }
  }

  async #checkList({ machine }: ReplicatedShard): Promise<void> {
    const listed: Buffer[] = [];
    for (let start: Buffer | null = Buffer.alloc(0); start !== null;) {
      const [limit, maxBytes] = [this.#random.int(1, 5), this.#random.int(1, 2_000)];
      const page = await machine.listPage({ start, end: null, limit, maxBytes, keysOnly: true });
      listed.push(...page.items.map(({ key }) => key));
      start = page.next;
    }
    const live = KEYS.filter(
      (key) => machine.serves(slotOfKey(key)) && this.#clients.recordOf(key, machine.clockMs) !== undefined,
    );
    expect(listed).toEqual(live);
  }

  /** Finishes all moves and checks that they left no data behind. */
  async calm(): Promise<void> {
    for (let step = 0; this.#moves.length > 0; step++) {
      if (step === MAX_SETTLE_STEPS) throw new Error(`no progress in calm: ${this.#moves.map(({ phase }) => phase)}`);
      await this.#moveOn();
      await this.#random.pick(this.#shards).sweepSome();
      await this.#random.pick(this.#shards).forgetSome();
    }
    for (const shard of this.#shards) while (await shard.forgetSome());
    for (const shard of this.#shards) await shard.check(subtractSlots(EVERYTHING, shard.machine.servedSlots()));
    for (const slot of SLOTS) this.#checkSlot(slot);
  }
}
