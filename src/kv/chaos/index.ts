/** The work of `quorate chaos`, which is the only command that loads this folder. See docs/operators/chaos.md. */

import { SeededRandom } from '../../seeded-random.ts';
import { ChaosRun, type Target } from './chaos-run.ts';
import { undoAll } from './existing/undo.ts';
import { UndoLog } from './existing/undo-log.ts';
import { connect, describeChanges, ExistingTarget, inspect } from './existing-target.ts';
import { LocalTarget } from './local-target.ts';
import { Journal } from './monitor/journal.ts';
import { Plans } from './monitor/plans.ts';
import type { ChaosOptions, Connection, ExistingCluster, LocalCluster } from './options.ts';
import { checkNotRunning, claimDirectory, keepLogs } from './report/directory.ts';
import { eventsOf, outcomeFields, readReport, writeReport } from './report/files.ts';
import { judgeHistories } from './report/judge.ts';
import { summarize } from './report/summary.ts';
import { renderRecheck, renderSummary } from './report/terminal.ts';
import { EXIT, verdictOf } from './report/verdict.ts';
import { detectMachine, needsIsolation, planRun } from './run-plan.ts';
import { InputError } from './support/input-error.ts';
import { currentIsolation, enterIsolation, possibleIsolation, runIsolated } from './testbed/isolation.ts';
import type { Program } from './testbed/process-cluster.ts';
import { ScratchDirectory } from './testbed/scratch-directory.ts';
import { Testbed } from './testbed/testbed.ts';

export { type ChaosOptions, type Connection, catalog, selectNemeses, selectWorkloads } from './options.ts';
export { defaultDirectory } from './report/directory.ts';
export { EXIT } from './report/verdict.ts';
export { InputError } from './support/input-error.ts';

const MIB = 1024 * 1024;
/** A tmpfs takes memory when it is filled, so it is the smaller one. */
const BASE_DISK_BYTES = { ext4: 512 * MIB, tmpfs: 256 * MIB };
/** Each worker has a log of its own. */
const DISK_BYTES_PER_WORKER = 128 * MIB;
/** Leaves room for a key's log entry, its history, and its copies during a move and a snapshot. */
const DISK_BYTES_PER_KEY = 4_096;
/**
 * With the default of 64 MiB, no log would be compacted in a run of a few minutes, and a replica that was down would
 * never need a snapshot. The limit grows with the keys, so that loading them is not spent on compactions.
 */
const SNAPSHOT_LOG_BYTES = { min: 128 * 1024, perKey: 25 } as const;

const TRUNCATED = { result: 'inconclusive', reason: 'entries are missing from its history' } as const;

export interface ChaosPorts {
  /** The installation from which a local cluster's nodes are started. */
  readonly program: Program;
  /** Ends the run early, with a report. */
  readonly interrupt: AbortSignal;
  /** Ends the process at once. */
  readonly force: AbortSignal;
  print(line: string): void;
  /** Creates a directory and its parents. */
  makeDirectory(path: string): void;
  /** Shows the changes to an existing cluster. Rejects if the operator does not agree to them. */
  confirm(changes: string): Promise<void>;
  /** Shows the result, either as the summary or as the contents of `events.json`. */
  report(events: object, summary: string): Promise<void>;
}

/**
 * Runs the workloads and faults, and writes the report. Resolves to the exit code.
 * @throws InputError before it has changed anything
 */
export function runChaos(options: ChaosOptions, ports: ChaosPorts): Promise<number> {
  const { cluster } = options;
  return cluster.kind === 'local'
    ? runLocal({ ...options, cluster }, ports)
    : runExisting({ ...options, cluster }, ports);
}

async function runLocal(options: ChaosOptions & { cluster: LocalCluster }, ports: ChaosPorts): Promise<number> {
  const { cluster, background, keys, out } = options;
  if (process.platform === 'win32')
    throw new InputError('a local cluster needs Linux or macOS; use WSL, or --endpoints');
  const isolation = currentIsolation();
  const possible = isolation === null && needsIsolation(cluster, options) ? possibleIsolation() : null;
  if (possible !== null) {
    const code = await runIsolated(possible, [ports.interrupt, ports.force]);
    return code ?? (ports.interrupt.aborted ? EXIT.interrupted : EXIT.crash);
  }
  if (isolation !== null) enterIsolation(isolation);
  const { journal, random } = begin(options, ports);
  const scratch = new ScratchDirectory();
  try {
    const plan = planRun(cluster, options, detectMachine(isolation, scratch.path));
    claimDirectory(out, ports.makeDirectory);
    journal.progress(`starting ${cluster.nodes} nodes with the seed ${options.seed}; the report will be in ${out}`);
    const testbed = await Testbed.open({
      ...{ ...cluster, ...plan, scratch, journal, random },
      program: ports.program,
      snapshotLogBytes: Math.max(SNAPSHOT_LOG_BYTES.min, keys * SNAPSHOT_LOG_BYTES.perKey),
      spareHosts: background.includes('members') ? 1 : 0,
      disks: plan.disks && {
        kind: plan.disks,
        sizeBytes:
          BASE_DISK_BYTES[plan.disks] + (cluster.workers - 1) * DISK_BYTES_PER_WORKER + keys * DISK_BYTES_PER_KEY,
      },
    });
    try {
      const code = await runOn(new LocalTarget(options, plan, testbed, journal, random), options, journal, ports);
      if (code !== EXIT.ok && code !== EXIT.interrupted) keepLogs(out, testbed.cluster.dir);
      return code;
    } finally {
      await testbed.close();
    }
  } finally {
    await scratch.close();
  }
}

async function runExisting(options: ChaosOptions & { cluster: ExistingCluster }, ports: ChaosPorts): Promise<number> {
  const { out } = options;
  const { journal, random } = begin(options, ports);
  let state = await inspect(options);
  const changes = describeChanges(options, state.view);
  if (changes !== null) {
    await ports.confirm(changes);
    // The question may have been open for a long time.
    state = await inspect({ ...options, cluster: { ...options.cluster, clusterId: state.view.cluster_id } });
  }
  claimDirectory(out, ports.makeDirectory);
  const target = new ExistingTarget(options, state, journal, random);
  journal.progress(`testing ${target.description}, with keys under ${target.prefix}`);
  journal.progress(`if this run is killed, undo its changes with: quorate chaos cleanup ${out}`);
  return runOn(target, options, journal, ports);
}

function begin({ seed }: ChaosOptions, { interrupt, force, print }: ChaosPorts) {
  const zeroMs = performance.now();
  const journal = new Journal(() => performance.now() - zeroMs, print);
  interrupt.addEventListener('abort', () => journal.endEarly('stopping early; press Ctrl-C again to exit immediately'));
  force.addEventListener('abort', () => process.exit(EXIT.interrupted));
  return { journal, random: new SeededRandom(seed) };
}

async function runOn(target: Target, options: ChaosOptions, journal: Journal, ports: ChaosPorts): Promise<number> {
  await target.monitor.start();
  const record = await new ChaosRun(options, target, journal, new SeededRandom(options.seed)).run(ports.interrupt);
  const summary = summarize(record);
  try {
    writeReport(options.out, record, summary);
  } catch (error) {
    // The result must still be printed, above all if it is a violation.
    journal.crash(`the report could not be written: ${(error as Error).message}`);
  }
  await ports.report(eventsOf(record, summary), renderSummary(record, summary, options.out));
  return EXIT[verdictOf(record)];
}

/**
 * Repeats the checks on the histories in a report directory. What needed the cluster is taken from `events.json`.
 * Resolves to the exit code.
 * @throws InputError if a file is missing or malformed
 */
export async function checkReport(directory: string, ports: Pick<ChaosPorts, 'report'>): Promise<number> {
  const { histories, truncated, ...saved } = readReport(directory);
  const crashes = [...saved.journal.crashes];
  const { checks, findings } = judgeHistories(histories, saved.active, (text) => crashes.push({ atMs: 0, text }));
  const outcome = {
    ...saved,
    journal: { ...saved.journal, crashes },
    checks: [
      ...checks.map((check) =>
        check.result === 'passed' && truncated.includes(check.name) ? { ...check, ...TRUNCATED } : check,
      ),
      ...saved.checks,
    ],
    findings: [...findings, ...saved.findings],
  };
  const code = EXIT[verdictOf(outcome)];
  await ports.report(outcomeFields(outcome), renderRecheck(outcome));
  return code;
}

/**
 * Undoes what a killed run has left in an existing cluster. Resolves to the exit code.
 * @param connectionTo returns how to reach the cluster, given the endpoints of the run
 * @throws InputError if the directory is not that of a run, or the run is still going on
 */
export async function cleanUp(
  directory: string,
  connectionTo: (endpoints: readonly string[]) => Connection,
  { print }: Pick<ChaosPorts, 'print'>,
): Promise<number> {
  checkNotRunning(directory);
  if (!UndoLog.existsIn(directory)) {
    if (!UndoLog.isDoneIn(directory))
      throw new InputError(`${directory} is not the directory of a run with --endpoints`);
    print('nothing to clean up: the changes of the run have been undone');
    return EXIT.ok;
  }
  const log = UndoLog.open(directory);
  const { cluster_id: clusterId, endpoints, prefix, fault } = log.changes;
  // A command from a file is not run, because the directory may have come from someone else.
  if (fault !== null)
    print(`the run's last fault may not be healed; if so, run with CHAOS_NODE=${fault.node}: ${fault.heal}`);
  print(`deleting the keys with the prefix ${prefix} from the cluster ${clusterId}, and undoing all changes`);
  const client = connect(connectionTo(endpoints), clusterId);
  const failures = await undoAll(client, new Plans(client, new Journal(() => performance.now(), print)), log);
  client.close();
  print(failures.length === 0 ? 'cleaned up' : failures.join('\n'));
  return failures.length === 0 ? EXIT.ok : EXIT.noProgress;
}
