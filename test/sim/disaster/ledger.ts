/** Transfers that each write a new debit key and a new credit key, and their checks after a recovery. */
import type { RecoveryView } from '../../../src/kv/api/index.js';
import { type QuorateClient, QuorateError } from '../../../src/kv/client/index.js';
import { kvMachineOf } from '../../../src/kv/cluster/replica/state-access.js';
import { containsSlot, parseSlots, slotOfKey } from '../../../src/shardctrl/index.js';
import type { SimCluster } from '../../support/sim-cluster.js';

type Transfer = readonly [debit: string, credit: string];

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
  /** Keys that some survivor has served. */
  readonly #applied = new Set<string>();
  #running = true;

  constructor(cluster: SimCluster) {
    this.#cluster = cluster;
    this.client = clientOf(cluster);
  }

  async transfer(): Promise<void> {
    const keys = [`debit-${this.#transfers.length}`, `credit-${this.#transfers.length}`] as const;
    this.#transfers.push(keys);
    await this.client.txn().incr(keys[0], -1).incr(keys[1], 1).commit();
  }

  async run(pauseMs: () => number): Promise<void> {
    while (this.#running) {
      await this.transfer().catch((error: unknown) => check(error instanceof QuorateError, String(error)));
      await new Promise<void>((resolve) => this.#cluster.scheduler.after(pauseMs(), resolve));
    }
  }

  stop(): void {
    this.#running = false;
  }

  /** Records what the running nodes have applied, all of which must outlive the recovery. */
  noteApplied(): void {
    const machines = shardReplicas(this.#cluster).map(kvMachineOf);
    for (const key of this.#transfers.flat()) {
      if (machines.some((machine) => machine.lookup(Buffer.from(key)).kind === 'found')) this.#applied.add(key);
    }
  }

  /** Checks that nothing applied is lost, and that each transfer is whole, absent or reported with both keys. */
  async audit(reports: readonly RecoveryView[]): Promise<void> {
    const present = new Set<string>();
    for await (const { key } of this.client.list({ prefix: '' })) present.add(String(key));
    const incomplete = reports.flatMap(({ slots }) => slots.filter(({ data }) => data !== 'complete'));
    const ranges = incomplete.map(({ slots }) => parseSlots(slots));
    const isLost = (key: string): boolean =>
      !present.has(key) &&
      !ranges.some((parsed) => parsed.ok && containsSlot(parsed.slots, slotOfKey(Buffer.from(key))));
    const lost = [...this.#applied].filter(isLost);
    check(lost.length === 0, `keys that a survivor had applied are lost: ${lost}`);
    if (reports.some((report) => !report.transactions_complete)) return;
    const halves = this.#transfers.filter((keys) => keys.some(isLost) && keys.some((key) => present.has(key)));
    const reported = reports.flatMap(({ transactions }) => transactions);
    const named = new Set(reported.flatMap(({ keys }) => keys.map(({ key }) => key)));
    const unnamed = halves.filter((keys) => !keys.every((key) => named.has(key)));
    check(unnamed.length === 0, `half-applied transfers were not reported: ${unnamed.join('; ')}`);
  }
}
