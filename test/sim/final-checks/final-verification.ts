/**
 * Runs the product's own verification of replicas and plan receipts. It must reach every undamaged replica and report
 * differences only on deliberately corrupted disks.
 */
import type { VerifyDifference, VerifyRequest, VerifyView } from '../../../src/kv/api/index.ts';
import { type ShardMap, shardName } from '../../../src/shardctrl/index.ts';
import { hostsOf, newestMap } from '../cluster/newest-map.ts';
import type { SimNode } from '../cluster/sim-node.ts';

export interface FinalVerificationOptions {
  /** The node that receives the request. */
  readonly node: SimNode;
  /** A plan whose receipts are still retained, or null. */
  readonly plan: string | null;
  readonly nodes: readonly SimNode[];
  /** Shards to compare. Default: all. */
  readonly shards?: readonly number[];
}

const TIMEOUT_MS = 10_000;
const POLL_MS = 100;
const REQUEST: VerifyRequest = { shards: [], plan: null, mib_per_s: 64, give_up_ms: 600_000 };

export class FinalVerification {
  readonly #options: FinalVerificationOptions;
  #view: VerifyView | null = null;
  #rejection: string | null = null;
  /** The map when the verification started. */
  #map: ShardMap | null = null;

  constructor(options: FinalVerificationOptions) {
    this.#options = options;
  }

  begin(): void {
    const { node, plan } = this.#options;
    const admin = node.node!.admin;
    this.#map = node.node!.maps.map!;
    const shards = (this.#options.shards ?? this.#map.shards.map(({ id }) => id)).map(shardName);
    const clock = node.clock!;
    const poll = (id: string): void => {
      void admin.verification({ id }, TIMEOUT_MS).then((result) => {
        if (!result.ok) this.#rejection = result.error.detail;
        else if (result.value.state !== 'running') this.#view = result.value;
        else clock.after(POLL_MS, () => poll(id));
      });
    };
    clock.run(() => {
      void admin.verify({ ...REQUEST, plan, shards }, TIMEOUT_MS).then((result) => {
        if (result.ok) poll(result.value.id);
        else this.#rejection = result.error.detail;
      });
    });
  }

  get rejected(): boolean {
    return this.#rejection !== null;
  }

  get finished(): boolean {
    return this.#view !== null || this.#rejection !== null;
  }

  /**
   * True if a replica skipped the checkpoint by installing a snapshot. That is legitimate with tiny logs, but the
   * replica still has to be compared.
   */
  get needsRetry(): boolean {
    const missed = (this.#view?.shards ?? []).flatMap(({ replicas }) =>
      replicas.filter(({ state }) => state !== 'read'),
    );
    return this.violation() !== null && missed.some(({ detail }) => /replaced by a snapshot/.test(detail ?? ''));
  }

  /** Returns the violation, or null. */
  violation(): string | null {
    const view = this.#view;
    if (view === null) return `final verification rejected: ${this.#rejection}`;
    const { shards, state, reason } = view;
    if (state !== 'done') return `the final verification ${state}: ${reason}`;
    for (const { id, differences, replicas } of shards) {
      const mismatch = differences.find((one) => !this.#isInjectedCorruption(one));
      if (mismatch !== undefined)
        return `the final verification of ${id}: ${mismatch.kind} on ${mismatch.nodes}: ${mismatch.detail}`;
      const missed = replicas.find(
        ({ state, node }) => state !== 'read' && !this.#hasDiskFault(node) && !this.#hasMoved(id, node),
      );
      if (missed !== undefined) return `the final verification of ${id} skipped ${missed.node}: ${missed.detail}`;
    }
    return this.planViolation();
  }

  /** Checks only the plan's receipts, regardless of which replicas were reached. */
  planViolation(): string | null {
    const plan = this.#view?.plan;
    const mismatch = plan?.differences.find((one) => one.nodes.length === 0 || !this.#isInjectedCorruption(one));
    if (mismatch !== undefined)
      return `the final verification of plan ${plan?.id}: slots ${mismatch.slots}: ${mismatch.detail}`;
    return null;
  }

  /** True if the node gained or lost this replica since the start. The controller may rebalance at any time. */
  #hasMoved(name: string, node: string): boolean {
    const shard = this.#map?.shards.find(({ id }) => shardName(id) === name)?.id;
    if (shard === undefined) return false;
    return hostsOf(this.#map, shard).includes(node) !== hostsOf(newestMap(this.#options.nodes), shard).includes(node);
  }

  #hasDiskFault(id: string): boolean {
    return this.#options.nodes.some((node) => node.id === id && node.diskFault !== 'none');
  }

  #isInjectedCorruption({ nodes }: VerifyDifference): boolean {
    return nodes.every((id) => this.#options.nodes.some((node) => node.id === id && node.diskFault === 'corrupt'));
  }
}
