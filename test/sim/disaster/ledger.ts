/**
 * Transfers that each write a new debit key and a new credit key, and their checks after a recovery. The transfers of
 * a burst also add to a shared key, each to its own decimal digit, so that its value shows which of them it has.
 */
import type { RecoveryView } from '../../../src/kv/api/index.ts';
import { type QuorateClient, QuorateError } from '../../../src/kv/client/index.ts';
import { kvMachineOf } from '../../../src/kv/cluster/replica/state-access.ts';
import type { SeededRandom } from '../../../src/seeded-random.ts';
import { containsSlot, parseSlots, slotOfKey } from '../../../src/shardctrl/index.ts';
import type { SimCluster } from '../../support/sim-cluster.ts';

/** An increment by a power of ten, or by its negative. */
interface Write {
  readonly key: string;
  readonly by: number;
}

type Transfer = readonly Write[];

/** With this many more keys, a transaction is wide and uses the three-commit protocol. */
const WIDE_KEYS = 100;

/** Returns how often the write is included in its key's value. */
const timesApplied = ({ by }: Write, value: unknown): number => Math.floor(Number(String(value ?? 0)) / by) % 10;

const describe = (writes: readonly Write[]): string => writes.map(({ key, by }) => `${key} by ${by}`).join(', ');

const clientOf = (cluster: SimCluster): QuorateClient =>
  cluster.http.client({
    endpoints: [...cluster.machines.keys()].map((id) => `http://${id}:80`),
    timeoutMs: 10_000,
    direct: false,
    random: cluster.random.fork('client'),
  });

export const shardReplicas = ({ nodes }: SimCluster) =>
  nodes.flatMap(({ host }) => host.groups().flatMap((group) => (group === 0 ? [] : host.get(group)!)));

export function check(condition: boolean, violation: string): void {
  if (!condition) throw new Error(violation);
}

export class Ledger {
  readonly client: QuorateClient;
  readonly #cluster: SimCluster;
  readonly #transfers: Transfer[] = [];
  /** Writes that some survivor has served. */
  readonly #applied = new Set<Write>();
  #running = true;

  constructor(cluster: SimCluster) {
    this.#cluster = cluster;
    this.client = clientOf(cluster);
  }

  transfer(): Promise<void> {
    return this.#transfer('', [], false);
  }

  /** Runs concurrent transfers that share a key and a home, and therefore commits. */
  async burst(random: SeededRandom): Promise<void> {
    const number = this.#transfers.length;
    // `busy` sorts first and is the anchor. Otherwise the credit keys are, which have one hash tag.
    const key = `${random.pick(['busy', 'total', 'total'])}-${number}`;
    const transfers = Array.from({ length: random.int(3, 5) }, (_, digit) =>
      this.#transfer(`{${number}}`, [{ key, by: 10 ** digit }], random.chance(0.1)),
    );
    for (const ended of await Promise.allSettled(transfers)) if (ended.status === 'rejected') throw ended.reason;
  }

  async #transfer(creditTag: string, shared: readonly Write[], isWide: boolean): Promise<void> {
    const number = this.#transfers.length;
    const writes = [{ key: `debit-${number}`, by: -1 }, { key: `credit-${number}${creditTag}`, by: 1 }, ...shared];
    this.#transfers.push(writes);
    const txn = this.client.txn();
    for (const { key, by } of writes) txn.incr(key, by);
    if (isWide) for (let i = 0; i < WIDE_KEYS; i++) txn.ifAbsent(`unused-{debit-${number}}-${i}`);
    await txn.commit();
  }

  async run(step: () => Promise<void>, pauseMs: () => number): Promise<void> {
    while (this.#running) {
      await step().catch((error: unknown) => check(error instanceof QuorateError, String(error)));
      await new Promise<void>((resolve) => this.#cluster.scheduler.after(pauseMs(), resolve));
    }
  }

  stop(): void {
    this.#running = false;
  }

  /** Records what the running nodes have applied, all of which must outlive the recovery. */
  noteApplied(): void {
    const machines = shardReplicas(this.#cluster).map(kvMachineOf);
    for (const write of this.#transfers.flat()) {
      for (const found of machines.map((machine) => machine.lookup(Buffer.from(write.key))))
        if (found.kind === 'found' && timesApplied(write, found.record.value) > 0) this.#applied.add(write);
    }
  }

  /** Checks that nothing applied is lost, and that each transfer is whole, absent or reported with all its keys. */
  async audit(reports: readonly RecoveryView[]): Promise<void> {
    const values = new Map<string, unknown>();
    for await (const { key, value } of this.client.list({ prefix: '' })) values.set(String(key), value);
    const times = (write: Write): number => timesApplied(write, values.get(write.key));
    const incomplete = reports.flatMap(({ slots }) => slots.filter(({ data }) => data !== 'complete'));
    const ranges = incomplete.map(({ slots }) => parseSlots(slots));
    const isLost = (write: Write): boolean =>
      times(write) === 0 &&
      !ranges.some((parsed) => parsed.ok && containsSlot(parsed.slots, slotOfKey(Buffer.from(write.key))));
    const lost = [...this.#applied].filter(isLost);
    check(lost.length === 0, `writes that a survivor had applied are lost: ${describe(lost)}`);
    if (reports.some((report) => !report.transactions_complete)) return;
    const halves = this.#transfers.filter((writes) => writes.some(isLost) && writes.some((write) => times(write) > 0));
    const reported = reports.flatMap(({ transactions }) => transactions);
    const named = new Set(reported.flatMap(({ keys }) => keys.map(({ key }) => key)));
    const unnamed = halves.filter((writes) => !writes.every(({ key }) => named.has(key)));
    check(unnamed.length === 0, `half-applied transfers were not reported: ${unnamed.map(describe).join('; ')}`);
  }
}
