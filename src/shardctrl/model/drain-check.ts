/**
 * Decides whether the cluster can do without some of its nodes. The controller runs this check for every drain, and
 * `quorate nodes scale-down` runs it for all of its nodes before it drains the first.
 */
import { nodeOfWorker } from '../../raft/transport/worker-id.ts';

export interface DrainView {
  /** The nodes that are not draining yet. */
  readonly nodes: readonly string[];
  /** True if the node, or the worker that is a member, is up. */
  readonly isRunning: (node: string) => boolean;
  readonly groups: readonly DrainedGroup[];
}

interface DrainedGroup {
  readonly name: string;
  readonly members: readonly string[];
  /** The members after a change that is in flight. The group may be using them already. */
  readonly target?: readonly string[] | undefined;
  /** The number of replicas that the remaining nodes must be able to host. */
  readonly size: number;
}

const MAX_NAMED_GROUPS = 8;

function subject(groups: readonly DrainedGroup[]): string {
  const names = groups.slice(0, MAX_NAMED_GROUPS).map(({ name }) => name);
  const more = groups.length > names.length ? ` and ${groups.length - names.length} more` : '';
  return `${names.join(', ')}${more} ${groups.length === 1 ? 'has' : 'have'}`;
}

const nodeCount = (count: number, adjective = ''): string => `${count} ${adjective}${count === 1 ? 'node' : 'nodes'}`;

const areDown = (nodes: readonly string[]): string => `${nodes.join(', ')} ${nodes.length === 1 ? 'is' : 'are'} down`;

/** Returns why a drain of the `leaving` nodes could not finish, or null if it can. */
export function checkDrain({ nodes, isRunning, groups }: DrainView, leaving: readonly string[]): string | null {
  const staying = nodes.filter((node) => !leaving.includes(node));
  const down = staying.filter((node) => !isRunning(node));
  const left = staying.length - down.length;
  // Groups on other nodes count too, since they may have to leave another draining node, or one that is down.
  const tooLarge = groups.filter(({ size }) => size > left);
  if (tooLarge.length > 0) {
    const largest = Math.max(...tooLarge.map(({ size }) => size));
    const remaining =
      down.length === 0
        ? `${nodeCount(left)} would be left:`
        : `${nodeCount(left, 'running ')} would be left, because ${areDown(down)}: start ${down.join(', ')},`;
    const advice = `add ${nodeCount(largest - left, 'more ')} first, or remove a replica from each with 'quorate reshard --replicas'`;
    return `${subject(tooLarge)} ${largest} replicas, and only ${remaining} ${advice}`;
  }
  const lacksMajority = (voters: readonly string[]): boolean => 2 * voters.filter(isRunning).length <= voters.length;
  const stuck = groups.filter(
    ({ members, target = members }) =>
      [...members, ...target].some((id) => leaving.includes(nodeOfWorker(id))) &&
      (lacksMajority(members) || lacksMajority(target)),
  );
  if (stuck.length === 0) return null;
  const missing = [...new Set(stuck.flatMap(({ members, target = [] }) => [...members, ...target]))].filter(
    (node) => !isRunning(node),
  );
  return `${subject(stuck)} no majority while ${areDown(missing)}, and a replica cannot move without one`;
}
