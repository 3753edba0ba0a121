/**
 * Names the workers of a node. Each worker is a member of the cluster, so below the admin API a `NodeId` names a worker.
 * The first worker has its node's id, as a node with one worker always had. The others are `n1@2`, `n1@3` and so on, which
 * no node can be called. Has no imports, so that every layer can use it. See docs/design/workers.md.
 */

const SEPARATOR = '@';

/** @param number counts from 1 */
export const workerIdOf = (node: string, number: number): string => (number === 1 ? node : node + SEPARATOR + number);

export const isFirstWorker = (id: string): boolean => !id.includes(SEPARATOR);

export const nodeOfWorker = (id: string): string => (isFirstWorker(id) ? id : id.slice(0, id.indexOf(SEPARATOR)));

export const workerNumberOf = (id: string): number =>
  isFirstWorker(id) ? 1 : Number(id.slice(id.indexOf(SEPARATOR) + 1));

export const inSameNode = (a: string, b: string): boolean => nodeOfWorker(a) === nodeOfWorker(b);

/** The nodes that the workers belong to, each once. */
export const nodesOfWorkers = (ids: readonly string[]): string[] => [...new Set(ids.map(nodeOfWorker))];

/** A worker's name for operators. Unlike its id, this tells the first worker from the node: `n1@1`. */
export const workerNameOf = (id: string): string => nodeOfWorker(id) + SEPARATOR + workerNumberOf(id);

/** Names workers for operators: by their node if `ids` has all of its workers in `all`, and otherwise one by one. */
export function namesOfWorkers(ids: readonly string[], all: readonly string[]): string[] {
  const named = new Set(ids);
  const partial = new Set(all.filter((id) => !named.has(id)).map(nodeOfWorker));
  return [...new Set(ids.map((id) => (partial.has(nodeOfWorker(id)) ? workerNameOf(id) : nodeOfWorker(id))))];
}

/** Names one worker for operators: by its node if what is said of it also holds for the node's other workers in `all`. */
export const nameOfWorker = (id: string, all: readonly string[], holdsFor: (other: string) => boolean): string =>
  all.every((other) => other === id || !inSameNode(other, id) || holdsFor(other)) ? nodeOfWorker(id) : workerNameOf(id);

/** True if `name`, as `namesOfWorkers` writes it, stands for the worker or its node. */
export const namesWorker = (name: string, id: string): boolean =>
  name === nodeOfWorker(id) || name === workerNameOf(id);
