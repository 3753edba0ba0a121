/**
 * Tells the controller leader about lost data, through heartbeats: the replicas of each node that are corrupt or do
 * not fit on its disk, and the new incarnations that claim the id of a member. A claimant cannot report itself, because
 * its connections are rejected.
 */
import * as z from 'zod';
import type { GroupId, NodeId, ReplicaHost } from '../../../raft/index.ts';
import { type CorruptReplica, isIdTaken, type ShardMember, type UnfitReplica } from '../../../shardctrl/index.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';
import type { MessageOf } from '../rpc/typed-rpc.ts';
import { type Claim, claimsSchema, type IdClaims } from './id-claims.ts';
import type { SpaceShortage } from './space-shortage.ts';

const MAX_REASON_CHARS = 200;

export const lossReportSchema = z.object({
  corrupt: z.array(z.object({ group: z.int(), replica: z.int().nullable(), reason: z.string().max(MAX_REASON_CHARS) })),
  unfit: z.array(z.object({ group: z.int(), replica: z.int() })).readonly(),
  claims: claimsSchema,
});

export type LossReport = MessageOf<typeof lossReportSchema>;

interface LossReportsOptions {
  readonly self: NodeId;
  readonly host: Pick<ReplicaHost, 'corrupt'>;
  readonly maps: ShardMapCache;
  readonly shortage: Pick<SpaceShortage, 'unfit'>;
  readonly claims: IdClaims;
  /** The report in the last heartbeat of a healthy peer. */
  readonly reportFrom: (peer: NodeId) => LossReport | undefined;
}

export class LossReports {
  readonly #options: LossReportsOptions;
  readonly #claimListeners: (() => void)[] = [];
  #local: LossReport | undefined;

  constructor(options: LossReportsOptions) {
    this.#options = options;
  }

  /** Updates and returns this node's report, or undefined if it is empty. Call it for each outgoing heartbeat. */
  refresh(): LossReport | undefined {
    const corrupt = this.#options.host
      .corrupt()
      .map(({ group, id, reason }) => ({ group, replica: id, reason: reason.slice(0, MAX_REASON_CHARS) }));
    const claims = this.#options.claims.report();
    const { unfit } = this.#options.shortage;
    this.#local = corrupt.length + unfit.length + claims.length === 0 ? undefined : { corrupt, unfit, claims };
    return this.#local;
  }

  /** A claimant dials every node, so the controller leader need not wait for a heartbeat to learn of it. */
  reportClaim(): void {
    this.refresh();
    for (const listener of this.#claimListeners) listener();
  }

  /** Calls `listener` when this node has rejected a new claimant. */
  onClaim(listener: () => void): void {
    this.#claimListeners.push(listener);
  }

  corruptReplicas(node: NodeId): readonly CorruptReplica[] {
    return this.#reportOf(node)?.corrupt ?? [];
  }

  /** A report without a replica id comes from a log that is too corrupt to tell it. */
  isCorrupt(group: GroupId, { node, replica }: ShardMember): boolean {
    return this.corruptReplicas(node).some((each) => each.group === group && (each.replica ?? replica) === replica);
  }

  unfitReplicas(node: NodeId): readonly UnfitReplica[] {
    return this.#reportOf(node)?.unfit ?? [];
  }

  /** The incarnations that any member has recently rejected under this node's id, except for `duplicates`. */
  claimants(id: NodeId): readonly string[] {
    return this.#claims().flatMap((claim) => (claim.node === id && !this.#isDuplicate(claim) ? claim.incarnation : []));
  }

  /** The running claimants that appeared while the member with their id was alive. */
  duplicates(): readonly Claim[] {
    return this.#claims().filter((claim) => this.#isDuplicate(claim));
  }

  /** A duplicate that an operator has chosen as the replacement is a member from then on. */
  #isDuplicate({ node, incarnation }: Claim): boolean {
    const { claims, maps } = this.#options;
    return claims.isDuplicate(incarnation) && isIdTaken(maps.map, { id: node, incarnation });
  }

  #claims(): Claim[] {
    return (this.#options.maps.map?.nodes ?? []).flatMap(({ id }) => this.#reportOf(id)?.claims ?? []);
  }

  #reportOf(node: NodeId): LossReport | undefined {
    return node === this.#options.self ? this.#local : this.#options.reportFrom(node);
  }
}
