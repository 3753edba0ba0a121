/**
 * Keeps connections by the worker that they lead to. The workers of a node share its port, so a new connection reaches any
 * of them, and only a response says which. A request for a worker without an idle connection opens another. The ones that
 * lead elsewhere then serve the requests for their own workers, or are closed as idle.
 */
import type { Agent, ClientRequest } from 'node:http';
import type { Socket } from 'node:net';

/** Per node, like the limit of the ordinary pool. */
const MAX_CONNECTIONS = 256;
/** A node passes connections to its workers in turn. If several rounds miss a worker, it is probably not listening. */
const MAX_ROUNDS = 4;
const RETRY_AFTER_MS = 5_000;

/** An agent with a single connection, because an agent cannot be told which of its connections to use. */
interface Connection {
  readonly agent: Agent;
  socket?: Socket;
  worker?: number;
  isBusy: boolean;
}

/** The connections to one node. */
class NodeConnections {
  readonly all = new Set<Connection>();
  /** By worker: the connections that were opened for it in a row and led to another, and when the last one did. */
  readonly misses = new Map<number, { readonly count: number; readonly atMs: number }>();
  highestWorker = 1;

  /** The most recently opened idle connection to the worker, so that surplus ones fall idle. */
  idleTo(worker: number): Connection | undefined {
    let found: Connection | undefined;
    for (const each of this.all) if (each.worker === worker && !each.isBusy && each.socket?.writable) found = each;
    return found;
  }

  mayOpenFor(worker: number): boolean {
    const { count, atMs } = this.misses.get(worker) ?? { count: 0, atMs: 0 };
    if (performance.now() - atMs > RETRY_AFTER_MS) this.misses.delete(worker);
    else if (count >= MAX_ROUNDS * Math.max(worker, this.highestWorker)) return false;
    return this.all.size < MAX_CONNECTIONS;
  }

  record(wanted: number, reached: number): void {
    this.highestWorker = Math.max(this.highestWorker, reached || 1);
    if (reached === wanted) this.misses.delete(wanted);
    else this.misses.set(wanted, { count: (this.misses.get(wanted)?.count ?? 0) + 1, atMs: performance.now() });
  }
}

export class WorkerConnections {
  /** By origin. */
  readonly #nodes = new Map<string, NodeConnections>();

  get agents(): Agent[] {
    return [...this.#nodes.values()].flatMap(({ all }) => [...all].map(({ agent }) => agent));
  }

  /**
   * Starts a request on a connection to the worker, or on a new one. Returns null if the ordinary pool should take it.
   * @param newAgent creates a keep-alive agent for one connection
   */
  request(
    origin: string,
    worker: number,
    newAgent: () => Agent,
    send: (agent: Agent) => ClientRequest,
  ): ClientRequest | null {
    const node = this.#nodes.get(origin) ?? new NodeConnections();
    const idle = node.idleTo(worker);
    if (idle === undefined && !node.mayOpenFor(worker)) return null;
    const connection: Connection = idle ?? { agent: newAgent(), isBusy: false };
    const request = send(connection.agent);
    connection.isBusy = true;
    node.all.add(connection);
    this.#nodes.set(origin, node);

    const forgetIfClosed = (): void => {
      if (connection.isBusy || connection.socket?.destroyed === false) return;
      node.all.delete(connection);
      if (node.all.size === 0 && this.#nodes.get(origin) === node) this.#nodes.delete(origin);
    };
    request.once('socket', (socket) => {
      if (connection.socket !== socket) connection.socket = socket.once('close', forgetIfClosed);
    });
    // Behind a proxy that balances requests, the worker of a connection changes.
    request.once('response', ({ headers }) => {
      connection.worker = Number(headers['x-quorate-worker']);
      node.record(worker, connection.worker);
    });
    return request.once('close', () => {
      connection.isBusy = false;
      forgetIfClosed();
    });
  }
}
