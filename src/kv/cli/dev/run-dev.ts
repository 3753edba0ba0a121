/** Implements `quorate dev`: prepares the directory, starts the cluster and runs until a signal arrives. */

import { resolve } from 'node:path';
import { createAxiosSend } from '../../client/index.js';
import { UsageError } from '../common/errors.js';
import { info, type OutputFormat, print, warn } from '../common/output.js';
import { waitForSignal } from '../common/stop-signals.js';
import { twoReplicaWarning } from '../render/cluster.js';
import {
  baseUrl,
  type DirectoryLock,
  filesOf,
  lockDirectory,
  type NodeFiles,
  PEER_PORT_OFFSET,
  readTopology,
  type Topology,
  wipe,
  writeNodeConfigs,
  writeTopology,
} from './dev-directory.js';
import { DevSupervisor } from './dev-supervisor.js';
import { checkPorts } from './ports.js';

/** A field is undefined if its flag was not given. */
export interface DevOptions {
  readonly nodes: number | undefined;
  readonly shards: number | undefined;
  readonly replicas: number | undefined;
  readonly port: number | undefined;
  readonly data: string;
  readonly fresh: boolean;
  readonly restart: boolean;
  readonly output: OutputFormat;
  /** Command line that runs this CLI: the Node executable, its flags and the script. */
  readonly program: readonly string[];
}

const DEFAULTS: Topology = { nodes: 3, shards: 2, replicas: 3, port: 7001 };
/** Time for the nodes of a killed supervisor to release their ports. */
const STALE_LOCK_WAIT_MS = 6_000;

function newTopology(options: DevOptions): Topology {
  const nodes = options.nodes ?? DEFAULTS.nodes;
  const replicas = options.replicas ?? Math.min(DEFAULTS.replicas, nodes);
  if (nodes < 2) throw new UsageError('--nodes: a cluster needs at least two nodes');
  if (replicas > nodes) throw new UsageError(`--replicas: ${replicas} exceeds the number of nodes (${nodes})`);
  return { nodes, replicas, shards: options.shards ?? DEFAULTS.shards, port: options.port ?? DEFAULTS.port };
}

/** Warns about topology flags that differ from the existing cluster. */
function warnIgnored(options: DevOptions, topology: Topology, directory: string): void {
  const ignored = (['nodes', 'shards', 'replicas'] as const)
    .filter((name) => options[name] !== undefined && options[name] !== topology[name])
    .map((name) => `--${name} ${options[name]} (created with ${topology[name]})`);
  if (ignored.length === 0) return;
  warn(`${directory} already has a cluster: ignoring ${ignored.join(', ')}; use 'quorate reshard' or --fresh`);
}

interface Prepared {
  readonly topology: Topology;
  readonly nodes: readonly NodeFiles[];
}

async function prepare(options: DevOptions, directory: string, lock: DirectoryLock): Promise<Prepared> {
  const found = options.fresh ? null : readTopology(directory);
  // Validate the flags before --fresh deletes anything.
  const topology = found ?? newTopology(options);
  if (options.fresh) wipe(directory);
  if (found !== null) warnIgnored(options, topology, directory);
  const httpPort = options.port ?? topology.port;
  if (httpPort !== topology.port) {
    const first = topology.port + PEER_PORT_OFFSET;
    warn(`HTTP ports now start at ${httpPort}; peer ports cannot change and still start at ${first}`);
  }
  const nodes = filesOf(directory, topology, httpPort);
  const ports = nodes.flatMap((node) => [node.httpPort, node.peerPort]);
  const highest = Math.max(...ports);
  if (highest > 65_535) throw new UsageError(`--port: the cluster would need port ${highest}, above 65535`);
  if (new Set(ports).size < ports.length) throw new UsageError('--port: HTTP ports and peer ports would overlap');
  await checkPorts(ports, lock.wasStale ? STALE_LOCK_WAIT_MS : 0);
  if (found === null) writeTopology(directory, topology);
  writeNodeConfigs(nodes, topology);
  return { topology, nodes };
}

function announce(options: DevOptions, directory: string, { topology, nodes }: Prepared): Promise<void> {
  const endpoints = nodes.map(baseUrl);
  const at = (i: number): string => endpoints[i % endpoints.length] ?? '';
  const curls = [
    `curl -X PUT ${at(0)}/v1/kv/greeting -H 'Content-Type: text/plain' --data-binary 'hello'`,
    `curl ${at(1)}/v1/kv/greeting`,
    `curl ${at(2)}/v1/cluster`,
  ];
  const result = { endpoints, data: directory, ...topology, curl: curls };
  return print(options.output, result, (colors) =>
    [
      `${colors.green('ready')}: ${topology.nodes} nodes, data in ${directory}`,
      ...nodes.map((node) => `  ${node.id}  ${baseUrl(node)}  log ${node.log}`),
      '',
      ...curls,
      '',
      'Press Ctrl-C to stop',
    ].join('\n'),
  );
}

/** Resolves after a signal has stopped all nodes. Throws if the cluster fails to start. */
export async function runDev(options: DevOptions): Promise<void> {
  const directory = resolve(options.data);
  const lock = lockDirectory(directory);
  const { send, close } = createAxiosSend();
  try {
    const prepared = await prepare(options, directory, lock);
    const { program, restart } = options;
    const supervisor = new DevSupervisor({ nodes: prepared.nodes, program, restart, send, report: info });
    const signalled = waitForStop(supervisor);
    supervisor.start();
    try {
      const view = await Promise.race([supervisor.ready(), signalled]);
      if (view !== null) {
        // Use the live view: membership may have changed since bootstrap.
        const warning = twoReplicaWarning(view.shards);
        if (warning !== null) warn(warning);
        await announce(options, directory, prepared);
      }
      await signalled;
    } finally {
      await supervisor.stop();
    }
  } finally {
    close();
    lock.release();
  }
}

/** Resolves with null at the first signal; a second one kills the nodes. */
async function waitForStop(supervisor: DevSupervisor): Promise<null> {
  await waitForSignal(['SIGINT', 'SIGTERM', 'SIGHUP'], () => supervisor.kill());
  info('stopping');
  return null;
}
