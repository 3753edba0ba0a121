/** Pure state machine that picks the next step of a rolling node replacement. */
import type { ClusterView } from '../../client/index.ts';

type Shard = ClusterView['shards'][number];

/** Roles that voters report. Unreachable replicas have the role `unknown`. */
const VOTING: ReadonlySet<string> = new Set(['leader', 'follower', 'candidate']);

export const votersOf = ({ members }: Shard): readonly string[] =>
  members.filter(({ role }) => VOTING.has(role)).map(({ node }) => node);

const isOn = (members: Shard['members'], id: string): boolean => members.some(({ node }) => node === id);

export const isMember = (view: ClusterView | null, id: string): boolean =>
  view?.nodes.some((node) => node.id === id) === true;

/** True once the node has joined and votes in a shard. No replica is expected if no node has two. */
function hasSettled(view: ClusterView | null, id: string): boolean {
  if (view === null || !isMember(view, id)) return false;
  if (view.shards.some((shard) => votersOf(shard).includes(id))) return true;
  const load = view.nodes.map((node) => view.shards.filter(({ members }) => isOn(members, node.id)).length);
  return Math.max(...load) < 2;
}

export interface ReplacementState {
  readonly view: ClusterView | null;
  /** Current nodes, oldest first. */
  readonly nodes: readonly string[];
  readonly vacant: boolean;
  /** The node that is joining. */
  readonly joining: string | null;
  /** The node chosen for draining. */
  readonly leaving: { readonly id: string; readonly acknowledged: boolean } | null;
}

export type Step =
  | { readonly kind: 'add' }
  | { readonly kind: 'joined'; readonly id: string }
  /** Pick one of `candidates` to drain. */
  | { readonly kind: 'choose'; readonly candidates: readonly string[] }
  | { readonly kind: 'drain'; readonly id: string }
  | { readonly kind: 'remove'; readonly id: string }
  | { readonly kind: 'wait' };

const WAIT: Step = { kind: 'wait' };

/**
 * Joins before draining, so the cluster never drops below its initial size. Drains any node but the newest.
 * If `mayStart` is false, only finishes pending work.
 */
export function nextStep(state: ReplacementState, mayStart: boolean): Step {
  const { view, nodes, vacant, joining, leaving } = state;
  if (leaving !== null) {
    // Retry until the drain is acknowledged.
    if (!leaving.acknowledged) return { kind: 'drain', id: leaving.id };
    return view !== null && !isMember(view, leaving.id) ? { kind: 'remove', id: leaving.id } : WAIT;
  }
  if (joining !== null) return hasSettled(view, joining) ? { kind: 'joined', id: joining } : WAIT;
  if (!mayStart) return WAIT;
  if (vacant) return { kind: 'add' };
  return { kind: 'choose', candidates: nodes.slice(0, -1) };
}
