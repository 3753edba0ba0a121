/** Configures, starts and stops the nodes of an embedded cluster. */

import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { pino } from 'pino';
import { Mutex } from '../../../mutex.ts';
import { loadNodeConfig, type NodeConfig } from '../../config/config.ts';
import { SETTINGS } from '../../config/config-settings.ts';
import { type RunningNode, startNode } from '../start-node.ts';

const MAX_NODES = 9;
const READY_TIMEOUT_MS = 60_000;
const READY_POLL_MS = 20;
/** Below the ephemeral ports of Linux, macOS and Windows. */
const PORTS = { first: 10_000, count: 22_768 } as const;

/** Shared, so that the clusters of one process never choose the same port. Other processes start elsewhere. */
let nextPort = randomInt(PORTS.count);

type Settings = Readonly<Record<string, unknown>>;

export class NodeSet {
  /** Client options, if the cluster is secure. */
  access: { readonly ca: string; readonly token: string } | undefined;
  readonly #directory: string;
  readonly #running = new Map<string, RunningNode>();
  #configs: readonly NodeConfig[] = [];
  readonly #changes = new Mutex();
  #closing: Promise<void> | null = null;

  private constructor(directory: string) {
    this.#directory = directory;
  }

  /** Starts `count` nodes and waits until all are ready. Releases everything on failure. */
  static async open(count: number, secure: boolean, settings: Settings): Promise<NodeSet> {
    const nodes = new NodeSet(await mkdtemp(join(tmpdir(), 'quorate-embedded-')));
    try {
      const ids = nodeIds(count);
      const security = secure ? await nodes.#secure(ids) : {};
      nodes.#configs = await configure(ids, nodes.#directory, { ...security, ...settings });
      for (const { id } of nodes.#configs) await nodes.start(id);
      await nodes.#waitUntilReady();
      return nodes;
    } catch (error) {
      await nodes.close();
      throw error;
    }
  }

  get endpoints(): string[] {
    return this.#configs.map(({ listen, tls }) => `${tls === null ? 'http' : 'https'}://${listen.http}`);
  }

  get redisUrls(): string[] {
    return this.#configs.map(({ listen, tls }) => `${tls === null ? 'redis' : 'rediss'}://${listen.redis}`);
  }

  start(id: string): Promise<void> {
    return this.#change(id, async (config) => {
      if (this.#running.has(id)) return;
      // The default logger has a flush timer that would outlive the node.
      const logger = pino({ level: config.log.level, base: { node: id } }, process.stdout);
      const options = { logger, nodesInProcess: this.#configs.length, isDevelopment: true };
      this.#running.set(id, await startNode(config, options));
    });
  }

  stop(id: string): Promise<void> {
    return this.#change(id, async () => {
      const node = this.#running.get(id);
      this.#running.delete(id);
      await node?.close();
    });
  }

  close(): Promise<void> {
    this.#closing ??= this.#changes.run(async () => {
      await Promise.allSettled([...this.#running.values()].map((node) => node.close()));
      // On Windows, a file cannot be deleted while a virus scanner reads it.
      await rm(this.#directory, { recursive: true, force: true, maxRetries: 5 });
    });
    return this.#closing;
  }

  /** Creates the credentials and returns the settings that use them. */
  async #secure(ids: readonly string[]): Promise<Settings> {
    const { secureLocalCluster } = await import('../../config/tls/cert-directory.ts');
    const { config, access } = await secureLocalCluster(this.#directory, ids);
    this.access = access;
    const entries = Object.entries(config).flatMap(([section, files]) =>
      Object.entries(files).map(([name, file]) => [`${section}.${name}`, file]),
    );
    return Object.fromEntries(entries);
  }

  /** Runs starts and stops one at a time, so that overlapping calls cannot leak a node. */
  async #change(id: string, change: (config: NodeConfig) => Promise<void>): Promise<void> {
    if (this.#closing !== null) throw new Error('the cluster is closed');
    const config = this.#configs.find((each) => each.id === id);
    if (config === undefined) throw new TypeError(`unknown node ${id}: the nodes are n1 to n${this.#configs.length}`);
    return this.#changes.run(() => change(config));
  }

  async #waitUntilReady(): Promise<void> {
    const deadlineMs = performance.now() + READY_TIMEOUT_MS;
    for (const [id, node] of this.#running) {
      for (;;) {
        const failed = node.admin.readiness().checks.find((check) => !check.ok);
        if (failed === undefined) break;
        if (performance.now() > deadlineMs) throw new Error(`${id} is not ready: ${failed.name}: ${failed.detail}`);
        // `closed` rejects with the cause of a fatal error.
        await Promise.race([sleep(READY_POLL_MS), node.closed]);
      }
    }
  }
}

function nodeIds(count: number): string[] {
  if (!Number.isInteger(count) || count < 2 || count > MAX_NODES) {
    throw new TypeError(`nodes: must be an integer from 2 to ${MAX_NODES}, not ${count}`);
  }
  return Array.from({ length: count }, (_, i) => `n${i + 1}`);
}

async function configure(ids: readonly string[], directory: string, settings: Settings): Promise<NodeConfig[]> {
  const addresses = await freeAddresses(3 * ids.length);
  return ids.map((id, i) => {
    const flags: Record<string, string | undefined> = {
      id,
      data_dir: join(directory, id),
      workers: '1',
      'listen.peer': addresses[i],
      'listen.http': addresses[ids.length + i],
      'listen.redis': addresses[2 * ids.length + i],
      'bootstrap.nodes': ids.map((peer, j) => `${peer}=${addresses[j]}`).join(','),
    };
    for (const [path, value] of Object.entries(settings)) {
      if (!SETTINGS.some((setting) => setting.path === path)) throw new TypeError(`${path}: unknown setting`);
      if (path in flags) throw new TypeError(`${path}: cannot be set in an embedded cluster`);
      flags[path] = String(value);
    }
    const loaded = loadNodeConfig({ env: {}, flags });
    if (!loaded.ok) throw new TypeError(loaded.error);
    return loaded.config;
  });
}

/**
 * Nodes need each other's addresses before they start, so they cannot listen on port 0 themselves. A port that the
 * system chose could become that of an outgoing connection before its node listens, or while the node is stopped.
 */
async function freeAddresses(count: number): Promise<string[]> {
  const addresses: string[] = [];
  for (let tried = 0; addresses.length < count; tried++) {
    if (tried === PORTS.count) throw new Error(`no free ports from ${PORTS.first} to ${PORTS.first + PORTS.count - 1}`);
    const port = PORTS.first + (nextPort++ % PORTS.count);
    const server = createServer().listen(port, '127.0.0.1');
    try {
      await once(server, 'listening');
    } catch (error) {
      if (['EADDRINUSE', 'EACCES'].includes((error as NodeJS.ErrnoException).code!)) continue;
      throw error;
    }
    await once(server.close(), 'close');
    addresses.push(`127.0.0.1:${port}`);
  }
  return addresses;
}
