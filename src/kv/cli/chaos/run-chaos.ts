/** Connects the chaos harness to the command line: its options, signals, output and exit code. */
import { randomInt } from 'node:crypto';
import * as chaos from '../../chaos/index.ts';
import { connectionOptions } from '../args/connection.ts';
import type { GlobalOptions } from '../args/options.ts';
import { parseDuration, parseInteger } from '../args/values.ts';
import { confirm } from '../common/confirm.ts';
import { CliError, UsageError } from '../common/errors.ts';
import { makeDirectory } from '../common/make-directory.ts';
import { exitOnStdoutError, info, print } from '../common/output.ts';
import { shellWord } from '../common/shell.ts';
import { waitForSignal } from '../common/stop-signals.ts';
import { ALLOCATOR_VARIABLES, NODE_FLAGS } from '../node/runtime-flags.ts';
import type { ChaosArgs } from './flags.ts';

const { EXIT } = chaos;
const DAY_MS = 86_400_000;
const MAX_KEYS = 1_000_000;
/** The duration of a run that has no list of faults to work through. */
const TIME_MS_DEFAULT = 60_000;
const LOCAL_FLAGS = ['nodes', 'workers', 'shards', 'replicas', 'network'] as const;

/** Only the flag selects an existing cluster. QUORATE_ENDPOINTS may be left over from other work, and name production. */
const hasEndpointsFlag = (): boolean => process.argv.some((arg) => /^--endpoints(=|$)/.test(arg));

function durationOf(flag: string, text: string): number {
  const durationMs = parseDuration(flag, text);
  if (durationMs < 1_000 || durationMs > DAY_MS) throw new UsageError(`${flag}: must be from 1s to 24h, not ${text}`);
  return durationMs;
}

function namesOf(flag: string, text: string): string[] {
  const names = text.split(',').flatMap((name) => name.trim() || []);
  if (names.length === 0) throw new UsageError(`${flag}: empty list; see 'quorate chaos --list'`);
  return names;
}

function connectionOf(args: GlobalOptions): chaos.Connection {
  try {
    const { endpoints, ca, token } = connectionOptions(args, process.env);
    const access = { ca: ca?.(), token: typeof token === 'function' ? token() : token?.trim() };
    return { endpoints: endpoints.map((each) => each.replace(/\/+$/, '')), ...access };
  } catch (error) {
    // Exit code 1 would report a violation.
    throw new UsageError((error as Error).message);
  }
}

function clusterOf(args: ChaosArgs): chaos.ChaosOptions['cluster'] {
  const { fault, heal } = args;
  if ((fault === undefined) !== (heal === undefined) || fault?.trim() === '' || heal?.trim() === '')
    throw new UsageError('--fault and --heal each need a command, and need each other');
  if (hasEndpointsFlag()) {
    const local = LOCAL_FLAGS.find((flag) => args[flag] !== undefined);
    if (local !== undefined)
      throw new UsageError(`--${local}: excludes --endpoints; it only applies to a local cluster`);
    const clusterId = args['cluster-id'] ?? (process.env['QUORATE_CLUSTER_ID'] || undefined);
    return { kind: 'existing', ...connectionOf(args), clusterId, commands: fault && heal ? { fault, heal } : null };
  }
  if (fault !== undefined) throw new UsageError('--fault: needs --endpoints');
  const nodes = parseInteger('--nodes', args.nodes ?? '3', 3, 9);
  const replicas = parseInteger('--replicas', args.replicas ?? '3', 3, Math.min(7, nodes));
  const shards = parseInteger('--shards', args.shards ?? '3', 1, 16);
  const workers = parseInteger('--workers', args.workers ?? '1', 1, 8);
  return { kind: 'local', nodes, workers, replicas, shards, network: args.network ?? 'auto' };
}

function optionsOf(args: ChaosArgs): chaos.ChaosOptions {
  const cluster = clusterOf(args);
  const isExisting = cluster.kind === 'existing';
  const selection = chaos.selectNemeses(
    namesOf('--nemesis', args.nemesis ?? (isExisting ? 'none' : 'all')),
    isExisting,
  );
  const seed = args.seed ?? String(randomInt(1, 1_000_000));
  if (!/^[\w-]{1,40}$/.test(seed)) throw new UsageError(`--seed ${seed}: must be 1 to 40 letters, digits, - or _`);
  if (args.out === '') throw new UsageError('--out: must name a directory');
  const hasList = !isExisting && selection.nemeses.length + selection.background.length > 0;
  const words = [...process.argv.slice(2), ...(args.seed === undefined ? ['--seed', seed] : [])];
  return {
    ...{ ...selection, cluster, seed },
    timeMs: args.time === undefined ? (hasList ? null : TIME_MS_DEFAULT) : durationOf('--time', args.time),
    workloads: chaos.selectWorkloads(namesOf('--workload', args.workload ?? 'all'), isExisting),
    keys: parseInteger('--keys', args.keys ?? '5000', 1, MAX_KEYS),
    limitMs: durationOf('--limit', args.limit ?? '30s'),
    out: args.out ?? chaos.defaultDirectory(seed),
    command: ['quorate', ...words.map(shellWord)].join(' '),
  };
}

function outputOf({ output }: GlobalOptions): Pick<chaos.ChaosPorts, 'print' | 'report'> {
  return {
    // With JSON or YAML, stdout has only the result.
    print: output === 'table' ? (line) => void process.stdout.write(`${line}\n`) : info,
    report: (events, summary) => print(output, events, () => summary).catch(() => undefined),
  };
}

/** Exits with the code of `work`, because a client's open connections could keep the process alive. */
async function exitWith(work: () => Promise<number>, onStdoutError = (): void => undefined): Promise<never> {
  // Node.js and the CLI exit with 1 after an unexpected error, which here would report a violation.
  const crash = (error: unknown): never => {
    info(`quorate: the harness failed: ${(error as Error).stack ?? error}`);
    process.exit(EXIT.crash);
  };
  process.on('uncaughtException', crash);
  // A closed stdout, as after `| head`, must neither look like a pass nor prevent the cleanup.
  process.stdout.off('error', exitOnStdoutError).on('error', onStdoutError);
  const code = await work().catch((error: unknown) => {
    if (error instanceof chaos.InputError) throw new UsageError(error.message);
    if (error instanceof CliError) throw error;
    return crash(error);
  });
  await new Promise((resolve) => process.stdout.write('', resolve));
  process.exit(code);
}

function listOf({ output }: GlobalOptions): Promise<void> {
  const all = chaos.catalog();
  const rows = (entries: object): string[] =>
    Object.entries(entries).map(([name, text]) => `  ${name.padEnd(26)} ${text}`);
  return print(output, all, () =>
    ['faults (--nemesis)', ...rows(all.nemeses), '', 'workloads (--workload)', ...rows(all.workloads)].join('\n'),
  );
}

export function run(args: ChaosArgs): Promise<void> {
  if (args.list) return listOf(args);
  const [interrupt, force] = [new AbortController(), new AbortController()];
  const work = async (): Promise<number> => {
    const options = optionsOf(args);
    let isAsking = false;
    void waitForSignal(['SIGINT', 'SIGTERM', 'SIGHUP'], () => force.abort()).then(() =>
      (isAsking ? force : interrupt).abort(),
    );
    return chaos.runChaos(options, {
      ...outputOf(args),
      program: { main: process.argv[1]!, flags: NODE_FLAGS, variables: ALLOCATOR_VARIABLES },
      interrupt: interrupt.signal,
      force: force.signal,
      makeDirectory,
      async confirm(changes) {
        info(changes);
        isAsking = true;
        if (!args.yes) await confirm(EXIT.interrupted);
        isAsking = false;
      },
    });
  };
  return exitWith(work, () => interrupt.abort());
}

export const check = (directory: string, args: GlobalOptions): Promise<void> =>
  exitWith(() => chaos.checkReport(directory, outputOf(args)));

export function cleanUp(directory: string, args: GlobalOptions): Promise<void> {
  const connectionTo = (saved: readonly string[]) =>
    connectionOf(hasEndpointsFlag() ? args : { ...args, endpoints: saved.join() });
  return exitWith(() => chaos.cleanUp(directory, connectionTo, outputOf(args)));
}
