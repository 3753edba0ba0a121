/**
 * Writes the files of a report, and reads them for `quorate chaos check`.
 *
 * `history-NAME.jsonl` has a workload's operations on single keys, in the format of `checker/history-file.ts`, and
 * `history-NAME-calls.jsonl` its other calls. A workload without such operations has its calls in the first file.
 */
import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import { decodeUtf8 } from '../../api/text/utf8.ts';
import { parseLine, readHistory, writeHistory } from '../checker/history-file.ts';
import { lengthOf } from '../monitor/availability.ts';
import { InputError } from '../support/input-error.ts';
import type { Call } from '../workloads/calls.ts';
import { SAVED_WORKLOADS } from '../workloads/registry.ts';
import type { Workload } from '../workloads/workload.ts';
import type { WorkloadHistory } from '../workloads/workload-set.ts';
import { EVENTS_FILE } from './directory.ts';
import { renderHtml } from './html.ts';
import { outOfReach } from './reach.ts';
import type { Outcome, Period, RunRecord } from './run-record.ts';
import { CHECK_RESULTS } from './safety-checks.ts';
import type { FaultStats, Summary } from './summary.ts';
import { describeVerdict, EXIT, verdictOf } from './verdict.ts';

/** The calls of a long run exceed the length of one string. */
const CALLS_PER_WRITE = 10_000;

const operationsFile = ({ name }: Workload): string => `history-${name}.jsonl`;
const callsFile = ({ name, check }: Workload): string => `history-${name}${check === undefined ? '' : '-calls'}.jsonl`;

const entriesOf = ({ history }: WorkloadHistory): number => history.operations.length + history.calls.length;

/** Renames `callMs` to `call_ms`, and so on. */
const withSnakeCaseTimes = (fields: object, convert = (ms: number): number => ms): object =>
  Object.fromEntries(
    Object.entries(fields).map(([key, value]) =>
      key.endsWith('Ms') ? [key.replace(/Ms$/, '_ms'), value === null ? null : convert(value)] : [key, value],
    ),
  );
const rounded = (fields: object): object => withSnakeCaseTimes(fields, Math.round);

const faultFields = ({ fault, gap, recovery, latency }: FaultStats): object => ({
  ...fault,
  outageMs: lengthOf(gap),
  recovered: recovery?.isComplete ?? null,
  recoveredMs: recovery?.isComplete ? recovery.durationMs : null,
  ...latency,
});

/** The fields of `events.json` that `quorate chaos check` also prints. */
export const outcomeFields = (outcome: Outcome) => ({
  exit_code: EXIT[verdictOf(outcome)],
  verdict: describeVerdict(outcome),
  safety_checks: outcome.checks,
  out_of_reach: outOfReach(outcome),
  violations: outcome.findings.map((finding) => ({
    ...rounded(finding),
    operations: finding.operations.map((each) => withSnakeCaseTimes(each)),
  })),
});

/** Returns the contents of `events.json`. */
export function eventsOf(record: RunRecord, summary: Summary): object {
  const { journal, histories, command, prefix, limitMs, active, planned, interrupted } = record;
  const sections = ['leaders', 'epochs', 'notes', 'crashes', 'stalls'] as const;
  return {
    ...outcomeFields(record),
    not_tested: summary.untested,
    ...{ command, prefix, planned, interrupted, limit_ms: limitMs, active: withSnakeCaseTimes(active) },
    workloads: summary.workloads.map(({ timings, ...counts }, i) => ({
      ...counts,
      entries: entriesOf(histories[i]!),
      finished: histories[i]!.history.isFinished,
    })),
    faults: summary.faults.map(faultFields).map(rounded),
    ...Object.fromEntries(sections.map((name) => [name, journal[name].map(rounded)])),
  };
}

/** Writes the small files first, which a disk that is nearly full may still take. */
export function writeReport(directory: string, record: RunRecord, summary: Summary): void {
  writeFileSync(join(directory, EVENTS_FILE), `${JSON.stringify(eventsOf(record, summary), null, 1)}\n`);
  writeFileSync(join(directory, 'timeline.html'), renderHtml(record, summary));
  for (const { workload, history } of record.histories) {
    if (workload.check !== undefined)
      writeFileSync(join(directory, operationsFile(workload)), writeHistory(history.operations));
    for (let first = 0; first === 0 || first < history.calls.length; first += CALLS_PER_WRITE) {
      const lines = history.calls
        .slice(first, first + CALLS_PER_WRITE)
        .map((call) => `${JSON.stringify(withSnakeCaseTimes(call))}\n`);
      appendFileSync(join(directory, callsFile(workload)), lines.join(''));
    }
  }
}

const notes = z.array(
  z.object({ at_ms: z.number(), text: z.string() }).transform(({ at_ms, text }) => ({ atMs: at_ms, text })),
);

const eventsSchema = z.object({
  prefix: z.string(),
  limit_ms: z.number(),
  active: z.object({ from_ms: z.number(), to_ms: z.number() }),
  planned: z.array(z.string()),
  interrupted: z.boolean(),
  workloads: z
    .array(
      z.object({ name: z.enum(SAVED_WORKLOADS.map(({ name }) => name)), finished: z.boolean(), entries: z.number() }),
    )
    .min(1),
  safety_checks: z.array(z.object({ name: z.string(), result: z.enum(CHECK_RESULTS), reason: z.string() })),
  violations: z.array(z.object({ workload: z.string(), message: z.string() })),
  faults: z.array(
    z
      .object({
        nemesis: z.string(),
        what: z.string(),
        track: z.enum(['faults', 'reshards', 'members']),
        ended: z.string(),
        began_ms: z.number(),
        healed_ms: z.number().nullable(),
      })
      .transform(({ began_ms, healed_ms, ...fields }) => ({ ...fields, beganMs: began_ms, healedMs: healed_ms })),
  ),
  crashes: notes,
  stalls: notes,
});

/** The other fields belong to the workload. */
const callSchema = z.looseObject({
  name: z.string(),
  call_ms: z.number(),
  return_ms: z.number(),
  outcome: z.enum(['committed', 'rejected', 'unknown']),
});

function readCalls(text: string): Call[] {
  const lines = text.split('\n');
  if (lines.at(-1) === '') lines.pop();
  return lines.map((line, i) => {
    const parsed = callSchema.safeParse(parseLine(line, i + 1));
    if (!parsed.success) throw new Error(`line ${i + 1}: ${z.prettifyError(parsed.error)}`);
    const { call_ms: callMs, return_ms: returnMs, ...fields } = parsed.data;
    return { ...fields, callMs, returnMs };
  });
}

export interface SavedRun extends Outcome {
  /** The workloads whose files have fewer entries than the run has written. */
  readonly truncated: readonly string[];
  readonly histories: readonly WorkloadHistory[];
  readonly active: Period;
}

/**
 * Reads a report. Its `checks` and `findings` are only those that do not come from a history.
 * @throws InputError if a file is missing or malformed
 */
export function readReport(directory: string): SavedRun {
  const read = <T>(name: string, parse: (text: string) => T): T => {
    const path = join(directory, name);
    try {
      return parse(decodeUtf8(readFileSync(path), 'content'));
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ENOENT')
        throw new InputError(`${path} does not exist; give the directory of a complete report`);
      throw new InputError(
        `${path}: ${error instanceof z.ZodError ? z.prettifyError(error) : (error as Error).message}`,
      );
    }
  };
  const events = read(EVENTS_FILE, (text) => eventsSchema.parse(JSON.parse(text)));
  const { prefix, planned, interrupted, faults, crashes, stalls } = events;
  const histories = events.workloads.map(({ name, finished }): WorkloadHistory => {
    const workload = SAVED_WORKLOADS.find((each) => each.name === name)!;
    const operations = workload.check === undefined ? [] : read(operationsFile(workload), readHistory);
    const calls = read(callsFile(workload), readCalls);
    return {
      workload,
      history: { operations, calls, prefix: `${prefix}${name}/`, limitMs: events.limit_ms, isFinished: finished },
    };
  });
  const hasNoHistory = (name: string): boolean => !events.workloads.some((each) => each.name === name);
  return {
    truncated: events.workloads.flatMap(({ name, entries }, i) => (entriesOf(histories[i]!) < entries ? name : [])),
    ...{ prefix, planned, interrupted, histories, journal: { faults, crashes, stalls } },
    active: { fromMs: events.active.from_ms, toMs: events.active.to_ms },
    checks: events.safety_checks.filter(({ name }) => hasNoHistory(name)),
    findings: events.violations
      .filter(({ workload }) => hasNoHistory(workload))
      .map((each) => ({ ...each, atMs: null, operations: [] })),
  };
}
