/** The rules for the `workers` setting. See docs/design/workers.md. */
import { parseAddress } from '../../raft/transport/address.ts';
import { defaultShardsFor, MAX_WORKERS } from '../api/limits/cluster-limits.ts';

const MIB = 1024 * 1024;
const MAX_PORT = 65_535;
/** The lowest `memory` of a node with one worker. */
const MIN_WORKER_BYTES = 256 * MIB;
/** What a worker needs for values of the default limit. */
const AUTO_WORKER_BYTES = 512 * MIB;
/** One for the event loop, and one for the log, LevelDB and the garbage collector. */
const CORES_PER_WORKER = 2;

interface InitialNodes {
  readonly nodes: Readonly<Record<string, string>>;
  readonly shards: number | null;
}

interface WorkerSettings {
  readonly id: string;
  readonly listen: { readonly http: string; readonly peer: string; readonly redis?: string };
  readonly advertise: { readonly peer: string };
  readonly bootstrap: InitialNodes | null;
  readonly limits: { readonly watchers: number };
  readonly memoryBytes?: number | undefined;
}

/** The number that `auto` stands for on a node that has no workers yet. */
export function autoWorkers(cores: number, memoryBytes: number): number {
  return Math.max(1, Math.floor(Math.min(cores / CORES_PER_WORKER, memoryBytes / AUTO_WORKER_BYTES, MAX_WORKERS)));
}

/** The shards of a new cluster, if all of its nodes have as many workers as this one. */
export const initialShardsOf = ({ nodes, shards }: InitialNodes, workers: number): number =>
  shards ?? defaultShardsFor(Object.keys(nodes).length * workers);

/** Returns why the node cannot have this many workers, or null. */
export function checkWorkers(config: WorkerSettings, workers: number): string | null {
  const { id, listen, advertise, bootstrap, limits, memoryBytes = Number.POSITIVE_INFINITY } = config;
  if (workers === 1) return null;
  if (memoryBytes < workers * MIN_WORKER_BYTES) {
    const [needed, present] = [workers * MIN_WORKER_BYTES, memoryBytes].map((bytes) => Math.floor(bytes / MIB));
    return `workers: ${workers} need at least ${needed}MiB of memory, but the node has ${present}MiB`;
  }
  // A client cannot choose its worker, so one without a share would reject watches while the node has none.
  if (limits.watchers > 0 && limits.watchers < workers)
    return `limits.watchers: ${workers} workers divide it, so it must be 0 or at least ${workers}`;
  const peers = Object.entries(bootstrap?.nodes ?? {}).filter(([node]) => node !== id);
  return (
    checkPorts('listen.peer', listen.peer, workers, [
      ['listen.http', listen.http],
      ['listen.redis', listen.redis],
    ]) ??
    checkPorts(
      'advertise.peer',
      advertise.peer,
      workers,
      peers.map(([node, peer]) => [`bootstrap.nodes.${node}`, peer]),
    )
  );
}

function checkPorts(
  setting: string,
  address: string,
  workers: number,
  others: readonly (readonly [setting: string, address: string | undefined])[],
): string | null {
  const { host, port: first } = parseAddress(address)!;
  const last = first + workers - 1;
  const need = `${setting}: ${workers} workers need the ports ${first} to ${last}`;
  if (last > MAX_PORT) return `${need}, but the highest port is ${MAX_PORT}`;
  const taken = others.find(([, text = '']) => {
    const other = parseAddress(text);
    return other?.host === host && other.port > first && other.port <= last;
  });
  return taken === undefined ? null : `${need}, but ${taken[0]} is ${taken[1]}`;
}
