/** Implements `quorate dev`: prepares the directory, starts the cluster and runs until a signal arrives. */

import { availableParallelism } from 'node:os';
import { join, resolve } from 'node:path';
import { defaultShardsFor } from '../../api/limits/cluster-limits.ts';
import { createAxiosSend } from '../../client/index.ts';
import { readResources } from '../../config/resources/process-limits.ts';
import { writeSecretFile } from '../../config/secret-file.ts';
import type { LocalSecurity } from '../../config/tls/cert-directory.ts';
import { autoWorkers } from '../../config/workers.ts';
import { UsageError } from '../common/errors.ts';
import { info, type OutputFormat, print, warn } from '../common/output.ts';
import { CURL, exportLine, shellWord, variablePrefix } from '../common/shell.ts';
import { waitForSignal } from '../common/stop-signals.ts';
import { twoReplicaWarning } from '../render/cluster.ts';
import {
  type DirectoryLock,
  filesOf,
  firstPeerPort,
  isSecured,
  lockDirectory,
  type NodeFiles,
  readTopology,
  refuseOutdated,
  refuseTakeover,
  refuseUnrelated,
  TOKEN_HEADER_FILE,
  type Topology,
  wipe,
  writeNodeConfigs,
  writeTopology,
} from './dev-directory.ts';
import { DevSupervisor } from './dev-supervisor.ts';
import { checkPorts } from './ports.ts';

/** A field is undefined if its flag was not given. */
export interface DevOptions {
  readonly nodes: number | undefined;
  readonly shards: number | undefined;
  readonly replicas: number | undefined;
  readonly workers: number | 'auto' | undefined;
  readonly port: number | undefined;
  readonly data: string;
  readonly secure: boolean;
  readonly fresh: boolean;
  readonly restart: boolean;
  readonly output: OutputFormat;
  /** Command line that runs this CLI: the Node executable, its flags and the script. */
  readonly program: readonly string[];
  /** Why the nodes run without the patched LevelDB, if they do. */
  readonly unpatchedReason: string | undefined;
}

const DEFAULTS: Topology = { nodes: 3, shards: 2, replicas: 3, port: 7001 };
/** Time for the nodes of a killed supervisor to release their ports. */
const STALE_LOCK_WAIT_MS = 6_000;

/** Unlike the rest of a topology, the workers can change. Their peer ports then move, which the nodes cope with. */
function withWorkers(topology: Topology, wanted: DevOptions['workers']): Topology {
  const { workers: before = 1, peer_ports: ports = 1 } = topology;
  // All nodes share this host.
  const ofHost = (): number =>
    autoWorkers(availableParallelism() / topology.nodes, readResources(1).memoryBytes / topology.nodes);
  const workers = wanted === 'auto' ? Math.max(before, ofHost()) : (wanted ?? before);
  return workers === before ? topology : { ...topology, workers, peer_ports: Math.max(ports, workers) };
}

function newTopology(options: DevOptions): Topology {
  const nodes = options.nodes ?? DEFAULTS.nodes;
  const replicas = options.replicas ?? Math.min(DEFAULTS.replicas, nodes);
  if (nodes < 2) throw new UsageError('--nodes: a cluster needs at least two nodes');
  if (replicas > nodes) throw new UsageError(`--replicas: ${replicas} exceeds the number of nodes (${nodes})`);
  const topology = withWorkers({ ...DEFAULTS, nodes, replicas, port: options.port ?? DEFAULTS.port }, options.workers);
  const { workers } = topology;
  return { ...topology, shards: options.shards ?? (workers ? defaultShardsFor(nodes * workers) : DEFAULTS.shards) };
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
  readonly security: LocalSecurity | undefined;
}

async function prepare(options: DevOptions, directory: string, lock: DirectoryLock): Promise<Prepared> {
  const found = options.fresh ? null : readTopology(directory);
  const topology = found === null ? newTopology(options) : withWorkers(found, options.workers);
  if (found !== null) warnIgnored(options, topology, directory);
  const httpPort = options.port ?? topology.port;
  if (httpPort !== topology.port) {
    const first = firstPeerPort(topology);
    warn(`HTTP ports now start at ${httpPort}; peer ports cannot change and still start at ${first}`);
  }
  const secure = options.secure || (!options.fresh && isSecured(directory));
  refuseTakeover(directory, topology, secure);
  const nodes = filesOf(directory, topology, httpPort, secure);
  const peerPorts = (first: number): number[] => Array.from({ length: topology.peer_ports ?? 1 }, (_, i) => first + i);
  const ports = nodes.flatMap((node) => [node.httpPort, ...peerPorts(node.peerPort), node.redisPort]);
  const highest = Math.max(...ports);
  if (highest > 65_535) throw new UsageError(`--port: the cluster would need port ${highest}, above 65535`);
  if (new Set(ports).size < ports.length) throw new UsageError('--port: client ports and peer ports would overlap');
  await checkPorts(ports, lock.wasStale ? STALE_LOCK_WAIT_MS : 0);
  // After all checks, so that a command that is rejected deletes nothing.
  if (options.fresh) wipe(directory);
  if (topology !== found) writeTopology(directory, topology);
  const tls = secure ? await import('../../config/tls/cert-directory.ts') : undefined;
  const security = await tls?.secureLocalCluster(
    directory,
    nodes.map(({ id }) => id),
  );
  if (security) writeSecretFile(join(directory, TOKEN_HEADER_FILE), `Authorization: Bearer ${security.access.token}\n`);
  writeNodeConfigs(nodes, topology, security?.config);
  return { topology, nodes, security };
}

/**
 * What a shell needs in order to use a secure cluster. The token comes from files, so that it is neither in a log nor
 * among the arguments of a process, which every user of the machine can read.
 */
function accessHints(directory: string, { config }: LocalSecurity, endpoints: readonly string[]) {
  const files = { ca: config.tls.ca_file, token_file: config.auth.root_token_file };
  const [ca, token] = [shellWord(files.ca), `$(cat ${shellWord(files.token_file)})`];
  // On Windows, curl otherwise rejects a CA that has no revocation list.
  const revocation = process.platform === 'win32' ? ' --ssl-no-revoke' : '';
  return {
    files,
    curl: `${CURL}${revocation} --cacert ${ca} -H ${shellWord(`@${join(directory, TOKEN_HEADER_FILE)}`)}`,
    redisCli: `${variablePrefix('REDISCLI_AUTH', token)}redis-cli --tls --cacert ${ca}`,
    lines: [
      exportLine({ QUORATE_ENDPOINTS: shellWord(endpoints.join(',')), QUORATE_CA: ca, QUORATE_TOKEN: token }),
      '',
    ],
  };
}

const OPEN_ACCESS = { files: {}, curl: CURL, redisCli: 'redis-cli', lines: [] };

function announce(options: DevOptions, directory: string, { topology, nodes, security }: Prepared): Promise<void> {
  const endpoints = nodes.map(({ url }) => url);
  const { files, curl, redisCli, lines } = security ? accessHints(directory, security, endpoints) : OPEN_ACCESS;
  const at = (i: number): string => endpoints[i % endpoints.length] ?? '';
  const curls = [
    `${curl} -X PUT ${at(0)}/v1/kv/greeting -H ${shellWord('Content-Type: text/plain')} --data-binary hello`,
    `${curl} ${at(1)}/v1/kv/greeting`,
    `${curl} ${at(2)}/v1/cluster`,
  ];
  const result = {
    endpoints,
    redis_urls: nodes.map(({ redisUrl }) => redisUrl),
    console: `${at(0)}/ui/`,
    data: directory,
    ...topology,
    ...files,
    curl: curls,
    redis_cli: `${redisCli} -p ${nodes[0]!.redisPort}`,
  };
  return print(options.output, result, (colors) =>
    [
      `${colors.green('ready')}: ${topology.nodes} nodes${(topology.workers ?? 1) > 1 ? ` of ${topology.workers} workers` : ''}, data in ${directory}`,
      ...nodes.map((node) => `  ${node.id}  ${node.url}  ${node.redisUrl}  log ${node.log}`),
      '',
      `web console: ${colors.bold(result.console)}`,
      '',
      ...curls,
      result.redis_cli,
      '',
      ...lines,
      'Press Ctrl-C to stop',
    ].join('\n'),
  );
}

/** Resolves after a signal has stopped all nodes. Throws if the cluster fails to start. */
export async function runDev(options: DevOptions): Promise<void> {
  const directory = resolve(options.data);
  refuseUnrelated(directory);
  if (!options.fresh) refuseOutdated(directory);
  const lock = lockDirectory(directory);
  try {
    const prepared = await prepare(options, directory, lock);
    const { program, restart } = options;
    const { ca, token } = prepared.security?.access ?? {};
    const { send, close } = createAxiosSend(ca);
    const supervisor = new DevSupervisor({ nodes: prepared.nodes, program, restart, send, token, report: info });
    const signalled = waitForStop(supervisor);
    supervisor.start();
    try {
      const view = await Promise.race([supervisor.ready(), signalled]);
      if (view !== null) {
        // Use the live view: membership may have changed since bootstrap.
        const warning = twoReplicaWarning(view.shards);
        if (warning !== null) warn(warning);
        if (options.unpatchedReason) warn(`running without checksums on data files: ${options.unpatchedReason}`);
        await announce(options, directory, prepared);
      }
      await signalled;
    } finally {
      await supervisor.stop();
      close();
    }
  } finally {
    lock.release();
  }
}

/** Resolves with null at the first signal; a second one kills the nodes. */
async function waitForStop(supervisor: DevSupervisor): Promise<null> {
  await waitForSignal(['SIGINT', 'SIGTERM', 'SIGHUP'], () => supervisor.kill());
  info('stopping');
  return null;
}
