/** Runs a mirror in the foreground, with status lines and optional metrics. */
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { parseAddress } from '../../../../raft/transport/address.ts';
import { abortable } from '../../../client/abort.ts';
import { systemClock } from '../../../client/system-ports.ts';
import { counter, gauge } from '../../../telemetry/metrics/metric.ts';
import { Mirror, type MirrorOptions } from '../../../tools/mirror/mirror.ts';
import { CliError, UsageError } from '../../common/errors.ts';
import { type OutputFormat, printStreamed, warn } from '../../common/output.ts';
import { waitForSignal } from '../../common/stop-signals.ts';
import { durationText, plural } from '../../render/format.ts';

const POLL_MS = 200;
const REPORT_MS = 5_000;

interface RunFlags {
  readonly output: OutputFormat;
  readonly once: boolean;
  readonly metricsListen: string | undefined;
}

async function serveMetrics(mirror: Mirror, listen: string, signal: AbortSignal): Promise<void> {
  const address = parseAddress(listen);
  if (address === null) throw new UsageError(`--metrics-listen: must be HOST:PORT, not ${JSON.stringify(listen)}`);
  const { startTelemetry } = await import('../../../telemetry/telemetry.ts');
  const telemetry = startTelemetry('mirror', console);
  telemetry.register([
    gauge('quorate_mirror_lag_seconds', 'Upper bound on the age of the oldest change not yet mirrored', () => {
      const lagMs = mirror.status.lag_ms;
      return lagMs === null ? null : lagMs / 1_000;
    }),
    gauge('quorate_mirror_copying', '1 during a full copy, while the destination is not consistent', () =>
      Number(mirror.status.state === 'copying'),
    ),
    counter('quorate_mirror_changes_total', 'Writes and deletions applied', () => mirror.status.applied),
  ]);
  await once(createServer(telemetry.prometheus).listen({ ...address, signal }), 'listening').catch((error: Error) => {
    throw new CliError(`--metrics-listen: ${error.message}`);
  });
}

function report({ status }: Mirror, format: OutputFormat): Promise<void> {
  const skipped = status.skipped_leased > 0 ? `, ${status.skipped_leased} with a lease skipped` : '';
  const line = `${status.state}: ${plural(status.applied, 'change')} applied${skipped}, lag ${durationText(status.lag_ms)}`;
  return printStreamed(format, status, () => line);
}

function startReports(mirror: Mirror, format: OutputFormat): NodeJS.Timeout {
  let last = { state: mirror.status.state, atMs: performance.now() };
  return setInterval(() => {
    const current = { state: mirror.status.state, atMs: performance.now() };
    if (current.state === last.state && current.atMs < last.atMs + REPORT_MS) return;
    last = current;
    void report(mirror, format);
  }, POLL_MS);
}

/** Resolves on SIGINT or SIGTERM, or with `--once` when the destination has caught up. */
export async function runMirror(
  options: Pick<MirrorOptions, 'source' | 'destination' | 'prefix' | 'maxPauseMs'>,
  flags: RunFlags,
): Promise<void> {
  const mirror = new Mirror({ ...options, id: randomUUID(), once: flags.once, clock: systemClock, warn });
  const stop = new AbortController();
  if (flags.metricsListen !== undefined) await serveMetrics(mirror, flags.metricsListen, stop.signal);
  // An interrupted --once must not exit with 0, so it keeps the default handlers.
  if (!flags.once) void waitForSignal(['SIGINT', 'SIGTERM'], () => process.exit()).then(() => stop.abort());
  const reports = startReports(mirror, flags.output);
  try {
    await abortable(mirror.run(stop.signal), stop.signal);
  } catch (error) {
    if (!stop.signal.aborted) throw error;
  } finally {
    clearInterval(reports);
    stop.abort();
  }
  await report(mirror, flags.output);
}
