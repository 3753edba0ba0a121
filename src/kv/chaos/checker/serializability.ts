/**
 * Checks that a history of multi-key transactions is strictly serializable, by looking for a cycle among write-write,
 * write-read, read-write and real-time dependencies (Adya 1999; Kingsbury and Alvaro, "Elle", 2020).
 *
 * Written values must be unique per key, keys are never deleted, and the history ends with a read of every key. The
 * reported versions give the order of a key's writes. They need not be trusted: any order without a cycle is a proof.
 */

export interface Access {
  readonly key: string;
  /** Null for a read of a missing key. */
  readonly value: string | null;
  /** 0 for a missing key. Absent for a write that got no response. */
  readonly version?: number;
}

export interface Transaction {
  readonly name: string;
  readonly callMs: number;
  readonly returnMs: number;
  /** An `unknown` transaction may commit at any time after its call, or never. */
  readonly outcome: 'committed' | 'rejected' | 'unknown';
  /** The state before the transaction's own writes. */
  readonly reads: readonly Access[];
  readonly writes: readonly Access[];
  /** A committed transaction that must precede this one although they overlap in time, as in a pipeline. */
  readonly follows?: Transaction | undefined;
}

interface Version {
  readonly value: string | null;
  readonly writer: Transaction | undefined;
  readonly readers: Transaction[];
}

/** A number is a point in time. Chaining these keeps the real-time edges linear in the size of the history. */
type Vertex = Transaction | number;
type Graph = Map<Vertex, { readonly to: Vertex; readonly reason: string }[]>;

class Anomaly extends Error {}

/** Returns a description of the first anomaly, or null. */
export function checkSerializable(history: readonly Transaction[]): string | null {
  const possible = history.filter(({ outcome }) => outcome !== 'rejected');
  const keys = new Set(possible.flatMap(({ reads, writes }) => [...reads, ...writes].map(({ key }) => key)));
  const graph: Graph = new Map();
  try {
    const orders = new Map([...keys].map((key) => [key, versionsOf(key, possible)]));
    const visible = new Set([...orders.values()].flat().map(({ writer }) => writer));
    for (const [key, versions] of orders) {
      checkUnobservedVersions(key, versions, possible, visible);
      addDependencies(graph, key, Object.values(versions));
    }
  } catch (error) {
    if (error instanceof Anomaly) return error.message;
    throw error;
  }
  addRealTimeOrder(graph, possible);
  for (const txn of possible) addEdge(graph, txn.follows, txn, 'was sent before');
  return findCycle(graph);
}

/** Returns a sparse array, indexed by version, of every version that a response mentions. */
function versionsOf(key: string, history: readonly Transaction[]): Version[] {
  const ofKey = (accesses: readonly Access[]) => accesses.filter((access) => access.key === key);
  const writers = new Map(history.flatMap((txn) => ofKey(txn.writes).map(({ value }) => [value, txn] as const)));
  const versions: Version[] = [{ value: null, writer: undefined, readers: [] }];
  const versionOf = new Map<string | null, number>([[null, 0]]);
  for (const txn of history) {
    for (const access of ofKey([...txn.reads, ...txn.writes])) {
      const { value, version } = access;
      if (version === undefined) continue;
      const writer = writers.get(value);
      const seen = `${txn.name} saw ${key} = ${value} at version ${version}`;
      if (value !== null && writer === undefined) throw new Anomaly(`${seen}, which was never committed`);
      versions[version] ??= { value, writer, readers: [] };
      if (versions[version].value !== value) throw new Anomaly(`${seen}, which also holds ${versions[version].value}`);
      if ((versionOf.get(value) ?? version) !== version) throw new Anomaly(`${seen}, so it was applied twice`);
      versionOf.set(value, version);
      if (!txn.reads.includes(access)) continue;
      if (writer === txn) throw new Anomaly(`${seen}, which is its own write`);
      versions[version].readers.push(txn);
    }
  }
  return versions;
}

/** Each version that nobody saw needs a write without a response, and a visible transaction needs all its writes. */
function checkUnobservedVersions(
  key: string,
  versions: readonly Version[],
  history: readonly Transaction[],
  visible: ReadonlySet<Transaction | undefined>,
): void {
  const placed = new Set(Object.values(versions).map(({ writer }) => writer));
  const unplaced = history.filter((txn) => !placed.has(txn) && txn.writes.some((write) => write.key === key));
  const required = unplaced.filter((txn) => visible.has(txn));
  const gaps = versions.length - placed.size;
  if (gaps > unplaced.length) throw new Anomaly(`${key} has more versions than writes`);
  if (gaps < required.length) {
    throw new Anomaly(`${key} lacks a write of ${required.map(({ name }) => name).join(' or ')}, applied only in part`);
  }
}

function addEdge(graph: Graph, from: Vertex | undefined, to: Vertex | undefined, reason: string): void {
  if (from === undefined || to === undefined || from === to) return;
  if (!graph.has(from)) graph.set(from, []);
  graph.get(from)!.push({ to, reason });
}

function addDependencies(graph: Graph, key: string, versions: readonly Version[]): void {
  for (const [i, { writer, readers }] of versions.entries()) {
    const next = versions[i + 1]?.writer;
    addEdge(graph, writer, next, `wrote ${key} before`);
    for (const reader of readers) {
      addEdge(graph, writer, reader, `wrote the value of ${key} read by`);
      addEdge(graph, reader, next, `read ${key} before it was overwritten by`);
    }
  }
}

function addRealTimeOrder(graph: Graph, history: readonly Transaction[]): void {
  const times = [...new Set(history.flatMap(({ callMs, returnMs }) => [callMs, returnMs]))].sort((a, b) => a - b);
  const nextTime = new Map(times.map((time, i) => [time, times[i + 1]]));
  for (const txn of history) {
    addEdge(graph, txn.callMs, txn, '');
    if (txn.outcome === 'committed') addEdge(graph, txn, nextTime.get(txn.returnMs), 'returned before the call of');
  }
  for (const [time, next] of nextTime) addEdge(graph, time, next, '');
}

/** A depth-first search with an explicit stack, because paths are as long as the history. Consumes the graph. */
function findCycle(graph: Graph): string | null {
  for (const root of graph.keys()) {
    const path = [{ vertex: root, reason: '' }];
    const depthOf = new Map([[root, 0]]);
    for (let step = path.at(-1); step !== undefined; step = path.at(-1)) {
      const edge = graph.get(step.vertex)?.pop();
      if (edge === undefined) {
        depthOf.delete(path.pop()!.vertex);
        continue;
      }
      step.reason = edge.reason;
      if (depthOf.has(edge.to)) {
        const lines = path
          .slice(depthOf.get(edge.to))
          .flatMap(({ vertex, reason }) => (typeof vertex === 'number' ? [] : `${vertex.name} ${reason}`));
        return `dependency cycle:\n  ${lines.join('\n  ')} the first`;
      }
      depthOf.set(edge.to, path.push({ vertex: edge.to, reason: '' }) - 1);
    }
  }
  return null;
}
