/** Entry point of `npm run chaos`. See docs/contributors/chaos.md. */
import { randomInt } from 'node:crypto';
import { type ChaosOptions, parseArguments } from './arguments.js';
import { type ChaosPorts, runChaos } from './chaos-run.js';
import { useExternalCluster } from './connect.js';
import { EXIT } from './exit-codes.js';
import { HELP, renderList } from './help.js';
import { keepLogs, removePreviousReport, writeFiles } from './report/files.js';
import { renderSummary } from './report/terminal.js';
import { verdictOf } from './report/verdict.js';
import { detectMachine, needsIsolation, planRun } from './run-plan.js';
import { canIsolate, enableLoopback, isIsolated, runIsolated } from './testbed/isolation.js';
import type { LocalTestbed } from './testbed/local-testbed.js';

const print = (line: string): void => void process.stdout.write(`${line}\n`);

function usageError(message: string): number {
  process.stderr.write(`chaos: ${message}\n`);
  return EXIT.usage;
}

/** The first signal ends the run with a report; the second cleans up and exits immediately. */
function listenForSignals(): {
  readonly interrupt: AbortSignal;
  readonly onTestbed: (testbed: LocalTestbed | null) => void;
} {
  const interrupt = new AbortController();
  let testbed: LocalTestbed | null = null;
  const onSignal = (): void => {
    if (interrupt.signal.aborted) {
      testbed?.closeSync();
      process.exit(EXIT.interrupted);
    }
    print('stopping early; press Ctrl-C again to exit immediately');
    interrupt.abort();
  };
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, onSignal);
  return {
    interrupt: interrupt.signal,
    onTestbed: (now) => {
      testbed = now;
    },
  };
}

async function run(options: ChaosOptions): Promise<number> {
  const isolates = options.endpoints.length === 0 && needsIsolation(options);
  if (isolates && !isIsolated() && canIsolate()) return runIsolated();
  if (isIsolated()) enableLoopback();
  const checked = planRun(options, detectMachine(isIsolated()));
  if (!checked.ok) return usageError(checked.message);
  try {
    if (options.endpoints.length > 0) await useExternalCluster(options.endpoints, options.caFile, options.tokenFile);
  } catch (error) {
    return usageError(`--endpoints: ${(error as Error).message}`);
  }
  const { plan } = checked;
  for (const skipped of plan.skipped) print(`skipped: ${skipped}`);
  removePreviousReport(options.out);
  const ports: ChaosPorts = {
    ...listenForSignals(),
    print,
    beforeClose: (testbed, failed) => {
      if (failed) keepLogs(options.out, testbed.cluster);
    },
  };
  const { record, runs } = await runChaos(options, plan, ports);
  print(renderSummary(record, writeFiles(options.out, record, runs)));
  return EXIT[verdictOf(record)];
}

async function main(args: readonly string[]): Promise<number> {
  const parsed = parseArguments(args, () => String(randomInt(1, 1_000_000)));
  switch (parsed.kind) {
    case 'invalid':
      return usageError(parsed.message);
    case 'help':
      print(HELP);
      return EXIT.ok;
    case 'list':
      print(renderList());
      return EXIT.ok;
    case 'run':
      return run(parsed.options);
  }
}

try {
  // Exit explicitly, since keep-alive connections would hold the process open.
  process.exit(await main(process.argv.slice(2)));
} catch (error) {
  process.stderr.write(`chaos: the harness failed: ${(error as Error).stack ?? String(error)}\n`);
  print('safety checks: no result');
  process.exit(EXIT.crash);
}
