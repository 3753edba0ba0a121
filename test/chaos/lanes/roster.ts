/** Pure state machine that picks the next step of a rolling node replacement. */
import type { ClusterView } from '../../../src/kv/client/index.js';

type Shard = ClusterView['shards'][number];

/** Roles that voters report. Unreachable replicas have the role `unknown`. */
const VOTING: ReadonlySet<string> = new Set(['leader', 'follower', 'candidate']);

export const votersOf = ({ members }: Shard): readonly string[] =>
  members.filter(({ role }) => VOTING.has(role)).map(({ node }) => node);

const isOn = (members: Shard['members'], id: string): boolean => members.some(({ node }) => node === id);

export const belongs = (view: ClusterView | null, id: string): boolean =>
  view?.nodes.some((node) => node.id === id) === true;

/**
 * True once the node has joined and votes in a shard. No replica is expected if no node has two, or while a node is
 * lost, which suspends rebalancing.
 */
export function hasSettled(view: ClusterView | null, id: string, lost: boolean): boolean {
  if (view === null || !belongs(view, id)) return false;
  if (lost || view.shards.some((shard) => votersOf(shard).includes(id))) return true;
  const load = view.nodes.map((node) => view.shards.filter(({ members }) => isOn(members, node.id)).length);
  return Math.max(...load) < 2;
}

export interface Known {
  readonly view: ClusterView | null;
  /** Current nodes, oldest first. */
  readonly seated: readonly string[];
  readonly vacant: boolean;
  readonly spent: ReadonlySet<string>;
  /** The node that is joining. */
  readonly arriving: string | null;
  /** The node chosen for draining. */
  readonly leaving: { readonly id: string; readonly asked: boolean } | null;
}

export type Step =
  | { readonly kind: 'seat' }
  | { readonly kind: 'arrived'; readonly id: string }
  /** Pick one of `candidates` to drain. */
  | { readonly kind: 'choose'; readonly candidates: readonly string[] }
  | { readonly kind: 'drain'; readonly id: string }
  | { readonly kind: 'vacate'; readonly id: string }
  | { readonly kind: 'wait' };

const WAIT: Step = { kind: 'wait' };

/**
 * Joins before draining, so the cluster never drops below its initial size. Drains a lost node first, otherwise any but
 * the newest. If `mayStart` is false, only finishes pending work.
 */
export function nextStep(known: Known, begins: boolean): Step {
  const { view, seated, vacant, spent, arriving, leaving } = known;
  if (leaving !== null) {
    // Retry until the drain is acknowledged.
    if (!leaving.asked) return { kind: 'drain', id: leaving.id };
    return view !== null && !belongs(view, leaving.id) ? { kind: 'vacate', id: leaving.id } : WAIT;
  }
  if (arriving !== null) return hasSettled(view, arriving, spent.size > 0) ? { kind: 'arrived', id: arriving } : WAIT;
  if (!begins) return WAIT;
  if (vacant) return { kind: 'seat' };
  const lost = seated.filter((id) => spent.has(id));
  return { kind: 'choose', candidates: lost.length > 0 ? lost : seated.slice(0, -1) };
}
