/** Runs `quorate bench`: loads the keys, measures, and deletes the keys however the run ends. */
import { randomBytes } from 'node:crypto';
import { type QuorateClient, QuorateError } from '../../../client/index.ts';
import { systemClock, systemRandom } from '../../../client/system-ports.ts';
import { HttpPool } from '../../../tools/bench/http-pool.ts';
import { type Figures, Measurement, type MeasurementPorts, type Schedule } from '../../../tools/bench/measurement.ts';
import { Workload, type WorkloadOptions } from '../../../tools/bench/workload.ts';
import { connectionOptions } from '../../args/connection.ts';
import { type GlobalOptions, timeoutMsOf } from '../../args/options.ts';
import { CliError, describeError, ExitCode, reworded } from '../../common/errors.ts';
import { exitOnStdoutError, info, print, warn } from '../../common/output.ts';
import { shellWord } from '../../common/shell.ts';
import { waitForSignal } from '../../common/stop-signals.ts';
import { durationText, plural } from '../../render/format.ts';
import { figuresLine, HEADER, summaryFields, summaryNotes } from './report.ts';

export interface BenchOptions extends Omit<WorkloadOptions, 'prefix'> {
  readonly schedule: Schedule;
  readonly keep: boolean;
}

const PROGRESS_MS = 5_000;

function deleteCommand(prefix: string, globals: GlobalOptions): string {
  const flags = (['endpoints', 'ca', 'token-file'] as const).flatMap((name) =>
    globals[name] === undefined ? [] : `--${name} ${shellWord(globals[name])}`,
  );
  return `quorate del --prefix ${prefix} ${flags.join(' ')}`;
}

/** Returns a function to call with the number of keys so far, which prints it every few seconds. */
function progress(verb: string): (keys: number) => void {
  let printedMs = performance.now();
  return (keys) => {
    if (performance.now() - printedMs < PROGRESS_MS) return;
    printedMs = performance.now();
    info(`${verb} ${plural(keys, 'key')} so far`);
  };
}

async function measure(
  workload: Workload,
  schedule: Schedule,
  globals: GlobalOptions,
  clusterId: string | null,
  signal: AbortSignal,
): Promise<Figures> {
  const pool = new HttpPool({
    ...connectionOptions(globals, process.env),
    clusterId,
    concurrency: schedule.concurrency,
    timeoutMs: timeoutMsOf(globals),
    onUnreachable: (endpoint, error) => warn(`cannot connect to ${endpoint}: ${error.message}`),
  });
  const printLine = globals.output === 'table' ? (line: string) => process.stdout.write(`${line}\n`) : info;
  printLine(HEADER);
  const ports: MeasurementPorts = {
    clock: systemClock,
    request: () => workload.request(pool),
    busyMs: () => performance.eventLoopUtilization().active,
    onInterval: (figures, elapsedMs) => printLine(figuresLine(`${Math.round(elapsedMs / 1000)}s`, figures)),
  };
  return new Measurement(schedule, ports, signal).finished.finally(() => pool.close());
}

/** @throws if the keys cannot be loaded or deleted, or if every request has failed */
export async function runBench(client: QuorateClient, options: BenchOptions, globals: GlobalOptions): Promise<void> {
  const { keys, schedule, keep } = options;
  // This also fails for an unreachable cluster, while there is still nothing to delete.
  const { shards } = await client.admin.request('GET /v1/routing', {});
  const prefix = `bench/${randomBytes(6).toString('hex')}/`;
  const workload = new Workload({ ...options, prefix }, shards, systemRandom);
  const howToDelete = `to delete them, run: ${deleteCommand(prefix, globals)}`;

  const stop = new AbortController();
  void waitForSignal(['SIGINT', 'SIGTERM', 'SIGHUP'], () => {
    info(`quorate: keys may remain; ${howToDelete}`);
    process.exit(ExitCode.Failed);
  }).then(() => {
    info('stopping; press Ctrl-C again to exit at once');
    stop.abort();
  });
  // Other commands exit as soon as stdout fails, as in `quorate bench | head`. That would leave the keys behind.
  let outputError: NodeJS.ErrnoException | undefined;
  process.stdout.off('error', exitOnStdoutError).on('error', (error) => {
    outputError ??= error;
    stop.abort();
  });

  let loaded = 0;
  let failure: unknown = null;
  try {
    info(`loading ${plural(keys, 'key')} under ${prefix}`);
    const [startMs, onProgress] = [performance.now(), progress('loaded')];
    await workload.load(client, stop.signal, () => onProgress(++loaded));
    info(`loaded ${plural(loaded, 'key')} in ${durationText(Math.round(performance.now() - startMs))}`);
    const figures = await measure(workload, schedule, globals, client.clusterId, stop.signal);
    const summary = { ...summaryFields(figures), prefix, keys: loaded };
    // The listener above receives a failure of this write.
    void print(globals.output, summary, () => figuresLine('total', figures)).catch(() => undefined);
    for (const note of summaryNotes(figures, schedule)) info(note);
    if (figures.errors > 0 && figures.succeeded === 0) failure = new CliError('every request failed');
  } catch (error) {
    // A token that may not write the keys cannot delete them either.
    if (loaded === 0 && error instanceof QuorateError && error.code === 'permission_denied')
      throw reworded(error, (line) => `${line}; use a token that may read and write bench/`);
    failure = reworded(error, (line) => `cannot load the keys: ${line}`);
    // The deletion cannot cover a write that is applied after it.
    if (describeError(error).exitCode === ExitCode.OutcomeUnknown) warn(`keys may appear later; ${howToDelete}`);
  }

  if (keep) info(`kept the keys; ${howToDelete}`);
  else {
    try {
      info(`deleted ${plural(await client.deletePrefix(prefix, { onProgress: progress('deleted') }), 'key')}`);
    } catch (error) {
      warn(`keys may remain; ${howToDelete}`);
      failure ??= new CliError(`cannot delete the keys: ${describeError(error).line}`);
    }
  }
  if (failure !== null) throw failure;
  if (outputError !== undefined) exitOnStdoutError(outputError);
}
