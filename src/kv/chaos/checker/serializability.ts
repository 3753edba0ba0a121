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
  /** The first transaction whose response mentions this version. */
  readonly witness?: Transaction;
}

/** A number is a point in time. Chaining these keeps the real-time edges linear in the size of the history. */
type Vertex = Transaction | number;
type Graph = Map<Vertex, { readonly to: Vertex; readonly reason: string }[]>;

/** A transaction of a cycle, and why it precedes the next one. */
interface Link {
  readonly txn: Transaction;
  readonly reason: string;
}

/** Each search for a shorter cycle may visit the whole graph. */
const MAX_CYCLE_SEARCHES = 8;

export interface Anomaly<T> {
  readonly message: string;
  /** The transactions that contradict each other. */
  readonly transactions: readonly T[];
}

class AnomalyError extends Error {
  readonly transactions: readonly Transaction[];

  constructor(message: string, ...transactions: (Transaction | undefined)[]) {
    super(message);
    this.transactions = [...new Set(transactions)].filter((txn) => txn !== undefined);
  }
}

/** Returns the first anomaly, or null. */
export function checkSerializable<T extends Transaction>(history: readonly T[]): Anomaly<T> | null {
  const possible = history.filter(({ outcome }) => outcome !== 'rejected');
  const byKey = groupByKey(history);
  const graph: Graph = new Map();
  try {
    const orders = new Map([...byKey].map(([key, transactions]) => [key, versionsOf(key, transactions)]));
    const witnesses = new Map([...orders.values()].flat().map(({ writer, witness }) => [writer, witness]));
    for (const [key, versions] of orders) {
      checkUnobservedVersions(key, versions, byKey.get(key)!, witnesses);
      addDependencies(graph, key, Object.values(versions));
    }
  } catch (error) {
    if (error instanceof AnomalyError) return { message: error.message, transactions: error.transactions as T[] };
    throw error;
  }
  addRealTimeOrder(graph, possible);
  for (const txn of possible) addEdge(graph, txn.follows, txn, 'was sent before');
  const onCycle = findCycle(graph);
  if (onCycle === null) return null;
  const cycle = shortCycle(graph, onCycle);
  const lines = cycle.map(({ txn, reason }) => `${txn.name} ${reason}`);
  return {
    message: `dependency cycle:\n  ${lines.join('\n  ')} the first`,
    transactions: cycle.map(({ txn }) => txn as T),
  };
}

function groupByKey(history: readonly Transaction[]): Map<string, Transaction[]> {
  const byKey = new Map<string, Transaction[]>();
  for (const txn of history) {
    for (const { key } of [...txn.reads, ...txn.writes]) {
      const transactions = byKey.getOrInsert(key, []);
      if (transactions.at(-1) !== txn) transactions.push(txn);
    }
  }
  return byKey;
}

/** Returns a sparse array, indexed by version, of every version that a response mentions. */
function versionsOf(key: string, history: readonly Transaction[]): Version[] {
  const possible = history.filter(({ outcome }) => outcome !== 'rejected');
  const ofKey = (accesses: readonly Access[]) => accesses.filter((access) => access.key === key);
  const writers = new Map(possible.flatMap((txn) => ofKey(txn.writes).map(({ value }) => [value, txn] as const)));
  const versions: Version[] = [{ value: null, writer: undefined, readers: [] }];
  const versionOf = new Map<string | null, number>([[null, 0]]);
  for (const txn of possible) {
    for (const access of ofKey([...txn.reads, ...txn.writes])) {
      const { value, version } = access;
      if (version === undefined) continue;
      const writer = writers.get(value);
      const anomaly = (problem: string, ...others: (Transaction | undefined)[]) =>
        new AnomalyError(`${txn.name} saw ${key} = ${value} at version ${version}, ${problem}`, ...others, txn);
      if (value !== null && writer === undefined) {
        const rejected = history.find(({ writes }) => ofKey(writes).some((write) => write.value === value));
        throw anomaly('which was never committed', rejected);
      }
      versions[version] ??= { value, writer, readers: [], witness: txn };
      const known = versions[version];
      if (known.value !== value) throw anomaly(`which also holds ${known.value}`, known.witness);
      const first = versionOf.get(value) ?? version;
      if (first !== version) throw anomaly('so it was applied twice', writer, versions[first]?.witness);
      versionOf.set(value, version);
      if (!txn.reads.includes(access)) continue;
      if (writer === txn) throw anomaly('which is its own write');
      known.readers.push(txn);
    }
  }
  return versions;
}

/**
 * Each version that nobody saw needs a write without a response, and a visible transaction needs all its writes.
 * @param witnesses for each visible transaction, one whose response shows a write of it
 */
function checkUnobservedVersions(
  key: string,
  versions: readonly Version[],
  history: readonly Transaction[],
  witnesses: ReadonlyMap<Transaction | undefined, Transaction | undefined>,
): void {
  const placed = new Set(Object.values(versions).map(({ writer }) => writer));
  const unplaced = history.filter(
    (txn) => txn.outcome !== 'rejected' && !placed.has(txn) && txn.writes.some((write) => write.key === key),
  );
  const required = unplaced.filter((txn) => witnesses.has(txn));
  const gaps = versions.length - placed.size;
  if (gaps > unplaced.length) {
    const lastGap = versions.findLastIndex((_, version) => !(version in versions));
    const before = Object.values(versions.slice(0, lastGap)).at(-1);
    throw new AnomalyError(`${key} has more versions than writes`, before?.witness, versions[lastGap + 1]?.witness);
  }
  if (gaps < required.length) {
    const message = `${key} lacks a write of ${required.map(({ name }) => name).join(' or ')}, applied only in part`;
    const { readers, witness } = versions.at(-1)!;
    const suspects = required.slice(0, 3).flatMap((txn) => [txn, witnesses.get(txn)]);
    throw new AnomalyError(message, ...suspects, readers.at(-1) ?? witness);
  }
}

function addEdge(graph: Graph, from: Vertex | undefined, to: Vertex | undefined, reason: string): void {
  if (from === undefined || to === undefined || from === to) return;
  graph.getOrInsert(from, []).push({ to, reason });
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

/**
 * Returns a transaction that is on a cycle, or null. A depth-first search with an explicit stack, because paths are as
 * long as the history.
 */
function findCycle(graph: Graph): Transaction | null {
  const isOnPath = new Map<Vertex, boolean>();
  for (const root of graph.keys()) {
    if (isOnPath.has(root)) continue;
    const path = [{ vertex: root, nextEdge: 0 }];
    isOnPath.set(root, true);
    for (let step = path.at(-1); step !== undefined; step = path.at(-1)) {
      const to = graph.get(step.vertex)?.[step.nextEdge++]?.to;
      if (to === undefined) {
        isOnPath.set(path.pop()!.vertex, false);
      } else if (!isOnPath.has(to)) {
        isOnPath.set(to, true);
        path.push({ vertex: to, nextEdge: 0 });
      } else if (isOnPath.get(to)) {
        // Points in time form no cycle among themselves, so the last transaction of the path is on this cycle.
        return path.findLast(({ vertex }) => typeof vertex !== 'number')!.vertex as Transaction;
      }
    }
  }
  return null;
}

/** A cycle through `start` may include bystanders, which a cycle through one of its other transactions leaves out. */
function shortCycle(graph: Graph, start: Transaction): Link[] {
  let shortest = shortestCycleThrough(graph, start);
  for (const { txn } of shortest.slice(1, MAX_CYCLE_SEARCHES)) {
    if (shortest.length <= 2) break;
    const cycle = shortestCycleThrough(graph, txn);
    if (cycle.length < shortest.length) shortest = cycle;
  }
  return shortest;
}

/** A breadth-first search in which only transactions count towards the length of a path. */
function shortestCycleThrough(graph: Graph, start: Transaction): Link[] {
  /** For each vertex reached, the last transaction on the way to it. */
  const reachedBy = new Map<Vertex, Link>();
  for (let level: Vertex[] = [start]; !reachedBy.has(start);) {
    if (level.length === 0) throw new Error('invariant: the transaction is on a cycle');
    const nextLevel: Vertex[] = [];
    for (const vertex of level) {
      for (const { to, reason } of graph.get(vertex) ?? []) {
        if (reachedBy.has(to)) continue;
        reachedBy.set(to, typeof vertex === 'number' ? reachedBy.get(vertex)! : { txn: vertex, reason });
        (typeof to === 'number' ? level : nextLevel).push(to);
      }
    }
    level = nextLevel;
  }
  const cycle = [reachedBy.get(start)!];
  while (cycle.at(-1)!.txn !== start) cycle.push(reachedBy.get(cycle.at(-1)!.txn)!);
  return cycle.reverse();
}
