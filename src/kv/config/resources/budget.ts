/**
 * Divides a node's file descriptors and memory among storage, peers and clients, so that none of them can exhaust what
 * the others need. docs/design/node.md has the table of shares.
 */
import * as z from 'zod';

const MIB = 1024 * 1024;

/** The event loop, threads, listeners, the log's lock and files that are open only briefly. */
const RUNTIME_FILES = 48;
/** LevelDB's lock, log and manifest. */
export const ENGINE_FILES = 3;
/** Allows for a second engine while a snapshot arrives, or for the segments that hold the replica's log. */
const REPLICA_FILES = 2 * ENGINE_FILES;
/** Slot tables (1 MiB, measured), a block cache, rows waiting to be written, and a useful memtable and log. */
const REPLICA_BYTES = 8 * MIB;
/** The maximum size of request headers. */
const CONNECTION_BYTES = 32 * 1024;
const MAX_INFLIGHT_BYTES = 512 * MIB;
const MAX_HANDSHAKES = 1_024;

/** The limits of a process. Sent in heartbeats with these property names. */
export const resourcesSchema = z.object({
  openFiles: z.number().min(1),
  memoryBytes: z.number().min(1),
  /** The number of nodes that share the limits equally. */
  nodes: z.int().min(1),
  /** The number of workers that share the memory equally. Each has its own descriptors. Omitted if it is 1. */
  workers: z.int().min(1).optional(),
});
export type Resources = z.infer<typeof resourcesSchema>;

export class Budget {
  readonly resources: Resources;
  /** This node's or worker's part of the memory, in whole KiB so that its shares are whole bytes. */
  readonly memoryBytes: number;
  readonly #files: number;

  constructor(resources: Resources) {
    this.resources = resources;
    this.memoryBytes = 1024 * Math.floor(resources.memoryBytes / resources.nodes / (resources.workers ?? 1) / 1024);
    this.#files = resources.openFiles / resources.nodes;
  }

  /** How many replicas may be placed on the node, including the controller's. */
  get replicas(): number {
    return Math.min(this.#replicasByFiles, this.#replicasByMemory);
  }

  /** How many replicas can be open at all. The margin over `replicas` lets a node that is over its budget restart. */
  get openReplicas(): number {
    return Math.max(0, Math.floor((this.#pooledFiles - this.#minConnections) / ENGINE_FILES));
  }

  /** Connections to the peer port that have not completed a handshake: half of the peers' share. */
  get handshakes(): number {
    return Math.min(MAX_HANDSHAKES, Math.ceil(this.#files / 16));
  }

  /** Connections from nodes that are not members, such as joining ones. */
  get unknownPeers(): number {
    return Math.ceil(this.handshakes / 4);
  }

  /** The default of `limits.inflight_bytes`. More than the maximum would only make requests wait longer. */
  get inflightBytes(): number {
    return Math.min(MAX_INFLIGHT_BYTES, Math.floor(this.memoryBytes * (3 / 16)));
  }

  /** For forwarded requests and their replies, per peer. */
  get rpcQueueBytes(): number {
    return Math.min(64 * MIB, Math.max(16 * MIB, this.memoryBytes / 16));
  }

  /** The limit on client connections, which get the descriptors that `replicas` replicas leave. */
  connections(replicas: number): number {
    const byFiles = Math.max(this.#minConnections, this.#pooledFiles - replicas * REPLICA_FILES);
    return Math.floor(Math.min(byFiles, this.memoryBytes / 16 / CONNECTION_BYTES));
  }

  /** How many of those connections watches may hold. They never end, so they must leave some for other requests. */
  streams(replicas: number): number {
    return Math.floor(this.connections(replicas) * (3 / 4));
  }

  /** Names the limits to raise so that `replicas` replicas fit, or returns null if they do. */
  shortage(replicas: number): string | null {
    if (replicas <= this.replicas) return null;
    const { openFiles, memoryBytes } = this.resources;
    const enough = { ...this.resources };
    while (new Budget(enough).#replicasByFiles < replicas) enough.openFiles *= 2;
    while (new Budget(enough).#replicasByMemory < replicas) enough.memoryBytes *= 2;
    const raise: string[] = [];
    if (enough.openFiles > openFiles)
      raise.push(`open file limit (ulimit -n) from ${openFiles} to ${enough.openFiles}`);
    if (enough.memoryBytes > memoryBytes) {
      raise.push(`memory from ${Math.round(memoryBytes / MIB)} to ${Math.round(enough.memoryBytes / MIB)} MiB`);
    }
    return `it has capacity for ${this.replicas}; raise its ${raise.join(' and its ')}`;
  }

  /** Shared by replicas and clients. LevelDB takes up to a fifth for tables (env_posix.cc), and peers get an eighth. */
  get #pooledFiles(): number {
    return this.#files * (1 - 1 / 5 - 1 / 8) - RUNTIME_FILES;
  }

  get #minConnections(): number {
    return this.#files / 8;
  }

  get #replicasByFiles(): number {
    return Math.floor((this.openReplicas * ENGINE_FILES) / REPLICA_FILES);
  }

  get #replicasByMemory(): number {
    return Math.floor((this.memoryBytes * (3 / 8)) / REPLICA_BYTES);
  }
}
