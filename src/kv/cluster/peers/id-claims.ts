/**
 * Tracks the new incarnations that claim the id of a member, from the handshakes that this node rejects.
 *
 * A claimant is usually the member itself after the loss of its disk. But if the member responds after the claimant has
 * appeared, the claimant is a *duplicate*: another machine that was given the id by mistake. It must not replace the
 * member when that reboots, perhaps months later, so every node that learns of a duplicate keeps a marker for it.
 */
import * as z from 'zod';
import type { Clock, EventSink, Identity, NodeId } from '../../../raft/index.ts';
import { isIdTaken } from '../../../shardctrl/index.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';
import type { Markers } from './markers.ts';

/** How long a claim is reported. A running claimant renews it, because it reconnects at least once a second. */
const CLAIM_TTL_MS = 5_000;
const MAX_CLAIMS = 32;
/** A container without a volume is a new incarnation after each restart. The oldest markers are deleted first. */
const MAX_DUPLICATES = 64;
const MARKER_PREFIX = 'duplicate-';
/** A claimant chooses its incarnation, which becomes part of a file name. */
const INCARNATION = /^[\w-]{1,64}$/;

export const claimsSchema = z
  .array(z.object({ node: z.string(), incarnation: z.string(), isDuplicate: z.literal(true).optional() }))
  .max(MAX_CLAIMS);
export type Claim = z.infer<typeof claimsSchema>[number];

/** The fields of a heartbeat that matter here. */
interface PeerReport {
  readonly node: { readonly incarnation: string };
  readonly losses?: { readonly claims: readonly Claim[] } | undefined;
}

interface IdClaimsOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly maps: ShardMapCache;
  readonly markers: Markers;
  readonly liveness: { probe(node: NodeId): Promise<boolean>; lastHeartbeat(node: NodeId): PeerReport | null };
  readonly event: EventSink;
  /** Called for the first claim of an incarnation, not for its renewals. */
  readonly onClaim: () => void;
  readonly failed: (error: unknown) => void;
}

export class IdClaims {
  readonly #options: IdClaimsOptions;
  /** Oldest first. */
  #claims: readonly (Claim & { readonly expiresMs: number })[] = [];
  /** The members that have been probed because of a claim, and have yet to respond. */
  readonly #probing = new Set<NodeId>();

  constructor(options: IdClaimsOptions) {
    this.#options = options;
  }

  observeHandshake({ node, incarnation, clusterId }: Identity): void {
    const { self, maps, clock, failed } = this.#options;
    if (!INCARNATION.test(incarnation) || !isIdTaken(maps.map, { id: node, incarnation })) return;
    this.#checkMember({ node, incarnation }).catch(failed);
    // A claimant may be admitted only once it has deleted its own controller replica. It saves the cluster id after that.
    // The member's own report admits nobody, because it counts only while the member is healthy.
    if (clusterId === null && node !== self) return;
    const others = this.#claims.filter((claim) => claim.incarnation !== incarnation);
    const isNew = others.length === this.#claims.length;
    this.#claims = [...others, { node, incarnation, expiresMs: clock.monotonicMs() + CLAIM_TTL_MS }].slice(-MAX_CLAIMS);
    if (isNew) this.#options.onClaim();
  }

  /** Remembers the duplicates that a peer has found, in case that peer is down when the member reboots. */
  onHeartbeat({ losses }: PeerReport): void {
    for (const claim of losses?.claims ?? []) if (claim.isDuplicate) this.#markDuplicate(claim);
  }

  /** The claims that this node has rejected recently. */
  report(): Claim[] {
    this.#claims = this.#claims.filter(({ expiresMs }) => expiresMs > this.#options.clock.monotonicMs());
    return this.#claims.map(({ node, incarnation }) => ({
      node,
      incarnation,
      ...(this.isDuplicate(incarnation) && { isDuplicate: true }),
    }));
  }

  isDuplicate(incarnation: string): boolean {
    return this.#options.markers.has(MARKER_PREFIX + incarnation);
  }

  /** Needs a response to a new heartbeat, because a member still appears healthy for seconds after it has stopped. */
  async #checkMember(claim: Claim): Promise<void> {
    const { self, liveness } = this.#options;
    const { node, incarnation } = claim;
    if (this.isDuplicate(incarnation) || this.#probing.has(node)) return;
    if (node !== self) {
      this.#probing.add(node);
      const responded = await liveness.probe(node).finally(() => this.#probing.delete(node));
      // The claimant may have been admitted meanwhile.
      if (!responded || liveness.lastHeartbeat(node)?.node.incarnation === incarnation) return;
    }
    this.#markDuplicate(claim);
  }

  #markDuplicate({ node, incarnation }: Claim): void {
    const { markers, event } = this.#options;
    if (this.isDuplicate(incarnation) || !INCARNATION.test(incarnation)) return;
    markers.add(MARKER_PREFIX + incarnation);
    for (const name of markers.withPrefix(MARKER_PREFIX).slice(0, -MAX_DUPLICATES)) markers.delete(name);
    event('warn', `a second process has the id ${node}, with another data_dir`, {
      event: 'duplicate_node',
      peer: node,
      incarnation,
    });
  }
}
