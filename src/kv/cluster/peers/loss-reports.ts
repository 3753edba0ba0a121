/**
 * Tells the controller leader about lost data, through heartbeats: the replicas of each node that are corrupt or do
 * not fit on its disk, and the new incarnations that claim the id of a member. A claimant cannot report itself, because
 * its connections are rejected.
 */
import * as z from 'zod';
import type { Clock, Identity, NodeId, ReplicaHost } from '../../../raft/index.js';
import { type CorruptReplica, isIdTaken, type UnfitReplica } from '../../../shardctrl/index.js';
import type { ShardMapCache } from '../map/shard-map-cache.js';
import type { MessageOf } from '../rpc/typed-rpc.js';
import type { SpaceShortage } from './space-shortage.js';

/** How long a claim is reported. A running claimant renews it, because it reconnects at least once a second. */
const CLAIM_TTL_MS = 5_000;
const MAX_CLAIMS = 32;
const MAX_REASON_CHARS = 200;

export const lossReportSchema = z.object({
  corrupt: z.array(z.object({ group: z.int(), replica: z.int().nullable(), reason: z.string().max(MAX_REASON_CHARS) })),
  unfit: z.array(z.object({ group: z.int(), replica: z.int() })).readonly(),
  claims: z.array(z.object({ node: z.string(), incarnation: z.string() })).max(MAX_CLAIMS),
});

export type LossReport = MessageOf<typeof lossReportSchema>;

interface LossReportsOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly host: Pick<ReplicaHost, 'corrupt'>;
  readonly maps: ShardMapCache;
  readonly shortage: Pick<SpaceShortage, 'unfit'>;
  /** The report in the last heartbeat of a healthy peer. */
  readonly reportFrom: (peer: NodeId) => LossReport | undefined;
}

export class LossReports {
  readonly #options: LossReportsOptions;
  /** Oldest first. */
  #claims: readonly { readonly node: NodeId; readonly incarnation: string; readonly expiresMs: number }[] = [];
  #local: LossReport | undefined;

  constructor(options: LossReportsOptions) {
    this.#options = options;
  }

  /** Records a claim if the node has the cluster id, which it saves only after deleting its own controller replica. */
  observeHandshake({ node, incarnation, clusterId }: Identity): void {
    const { maps, clock } = this.#options;
    // A damaged copy of this node's directory is probing for the original, and is about to exit.
    if (node === this.#options.self) return;
    if (clusterId === null || !isIdTaken(maps.map, { id: node, incarnation })) return;
    const others = this.#claims.filter((claim) => claim.incarnation !== incarnation);
    this.#claims = [...others, { node, incarnation, expiresMs: clock.monotonicMs() + CLAIM_TTL_MS }].slice(-MAX_CLAIMS);
  }

  /** Updates and returns this node's report, or undefined if it is empty. Call it for each outgoing heartbeat. */
  refresh(): LossReport | undefined {
    const { host, clock } = this.#options;
    const corrupt = host
      .corrupt()
      .map(({ group, id, reason }) => ({ group, replica: id, reason: reason.slice(0, MAX_REASON_CHARS) }));
    this.#claims = this.#claims.filter(({ expiresMs }) => expiresMs > clock.monotonicMs());
    const claims = this.#claims.map(({ node, incarnation }) => ({ node, incarnation }));
    const { unfit } = this.#options.shortage;
    this.#local = corrupt.length + unfit.length + claims.length === 0 ? undefined : { corrupt, unfit, claims };
    return this.#local;
  }

  corruptReplicas(node: NodeId): readonly CorruptReplica[] {
    return this.#reportOf(node)?.corrupt ?? [];
  }

  unfitReplicas(node: NodeId): readonly UnfitReplica[] {
    return this.#reportOf(node)?.unfit ?? [];
  }

  /** The incarnations that any member has recently rejected under this node's id. */
  claimants(node: NodeId): readonly string[] {
    const claims = (this.#options.maps.map?.nodes ?? []).flatMap(({ id }) => this.#reportOf(id)?.claims ?? []);
    return claims.filter((claim) => claim.node === node).map(({ incarnation }) => incarnation);
  }

  #reportOf(node: NodeId): LossReport | undefined {
    return node === this.#options.self ? this.#local : this.#options.reportFrom(node);
  }
}
