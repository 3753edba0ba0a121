/**
 * Runs the product's own verification of replicas and plan receipts. It must reach every undamaged replica and report
 * differences only on deliberately corrupted disks.
 */
import type { VerifyDifference, VerifyRequest, VerifyView } from '../../../src/kv/api/index.js';
import { type ShardMap, shardName } from '../../../src/shardctrl/index.js';
import { hostsOf, newestMap } from '../cluster/newest-map.js';
import type { SimNode } from '../cluster/sim-node.js';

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
const EVERY_MS = 100;
const REQUEST: VerifyRequest = { shards: [], plan: null, mib_per_s: 64, give_up_ms: 600_000 };

export class FinalVerification {
  readonly #options: FinalVerificationOptions;
  #view: VerifyView | null = null;
  #refusal: string | null = null;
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
    const look = (id: string): void => {
      void admin.verification({ id }, TIMEOUT_MS).then((answer) => {
        if (!answer.ok) this.#refusal = answer.error.detail;
        else if (answer.value.state !== 'running') this.#view = answer.value;
        else clock.after(EVERY_MS, () => look(id));
      });
    };
    clock.run(() => {
      void admin.verify({ ...REQUEST, plan, shards }, TIMEOUT_MS).then((answer) => {
        if (answer.ok) look(answer.value.id);
        else this.#refusal = answer.error.detail;
      });
    });
  }

  get refused(): boolean {
    return this.#refusal !== null;
  }

  get over(): boolean {
    return this.#view !== null || this.#refusal !== null;
  }

  /**
   * True if a replica skipped the checkpoint by installing a snapshot. That is legitimate with tiny logs, but the
   * replica still has to be compared.
   */
  get toBeRepeated(): boolean {
    const missed = (this.#view?.shards ?? []).flatMap(({ replicas }) =>
      replicas.filter(({ state }) => state !== 'read'),
    );
    return this.verdict() !== null && missed.some(({ detail }) => /replaced by a snapshot/.test(detail ?? ''));
  }

  /** Returns the violation, or null. */
  verdict(): string | null {
    const view = this.#view;
    if (view === null) return `final verification rejected: ${this.#refusal}`;
    const { shards, state, reason } = view;
    if (state !== 'done') return `the final verification ${state}: ${reason}`;
    for (const { id, differences, replicas } of shards) {
      const odd = differences.find((one) => !this.#isRot(one));
      if (odd !== undefined) return `the final verification of ${id}: ${odd.kind} on ${odd.nodes}: ${odd.detail}`;
      const missed = replicas.find(
        ({ state, node }) => state !== 'read' && !this.#isHarmed(node) && !this.#hasMoved(id, node),
      );
      if (missed !== undefined) return `the final verification of ${id} skipped ${missed.node}: ${missed.detail}`;
    }
    return this.verdictOnPlan();
  }

  /** Checks only the plan's receipts, regardless of which replicas were reached. */
  verdictOnPlan(): string | null {
    const plan = this.#view?.plan;
    const odd = plan?.differences.find((one) => one.nodes.length === 0 || !this.#isRot(one));
    if (odd !== undefined) return `the final verification of plan ${plan?.id}: slots ${odd.slots}: ${odd.detail}`;
    return null;
  }

  /** True if the node gained or lost this replica since the start. The controller may rebalance at any time. */
  #hasMoved(name: string, node: string): boolean {
    const shard = this.#map?.shards.find(({ id }) => shardName(id) === name)?.id;
    if (shard === undefined) return false;
    return hostsOf(this.#map, shard).includes(node) !== hostsOf(newestMap(this.#options.nodes), shard).includes(node);
  }

  #isHarmed(id: string): boolean {
    return this.#options.nodes.some((node) => node.id === id && node.harm !== 'none');
  }

  #isRot({ nodes }: VerifyDifference): boolean {
    return nodes.every((id) => this.#options.nodes.some((node) => node.id === id && node.harm === 'rotten'));
  }
}
