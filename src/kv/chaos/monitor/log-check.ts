/**
 * The check `raft`, which reads the nodes' logs for two things that no client may notice. The cluster rebuilds a replica
 * that has stopped, so a bug that corrupts replicas or trips their assertions would otherwise pass for a short outage.
 */
import { sleep } from '../support/sleep.ts';
import type { LogLine, NodeLogs } from '../testbed/node-logs.ts';
import type { Journal } from './journal.ts';

const POLL_MS = 500;
const REPLICA_FAILED = /^replica .*(has stopped|was not started):/;
const BAD_TABLE = /: engine \S+ is corrupt: (?!MANIFEST|CURRENT)/;

interface Nodes {
  readonly logs: NodeLogs;
  /** The nodes whose files a fault has damaged. */
  readonly damaged: ReadonlySet<string>;
  /** The nodes that may still find a bad block, long after they seemed to be repaired. */
  readonly damagedTables: ReadonlySet<string>;
}

export class LogCheck {
  readonly #nodes: Nodes;
  readonly #journal: Journal;
  /** The first leader that any node has named, by group and term. */
  readonly #leaders = new Map<string, string>();

  constructor(nodes: Nodes, journal: Journal) {
    this.#nodes = nodes;
    this.#journal = journal;
    nodes.logs.listen((line) => this.#check(line));
  }

  async run(signal: AbortSignal): Promise<void> {
    for (; !signal.aborted; await sleep(POLL_MS, signal)) this.#nodes.logs.poll();
  }

  #check({ node, msg, event, group, leader, term }: LogLine): void {
    const { damaged, damagedTables } = this.#nodes;
    const isExplained = damaged.has(node) || (damagedTables.has(node) && BAD_TABLE.test(msg));
    if (REPLICA_FAILED.test(msg) && !isExplained)
      this.#journal.violation('raft', `${group} on ${node}, whose files no fault has damaged: ${msg}`);
    if (event !== 'leader_changed') return;
    const name = `${group} in term ${term}`;
    const first = this.#leaders.get(name) ?? leader!;
    this.#leaders.set(name, first);
    if (first !== leader) this.#journal.violation('raft', `${name} had two leaders, ${first} and ${leader}`);
  }
}
