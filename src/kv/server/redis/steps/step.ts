/** Runs atomic steps against a snapshot. Everything here is plain data, so that it can pass to another thread. */
import type { Access } from '../../../api/auth/access.js';
import type { Message } from '../../../api/index.js';
import { keyword } from '../commands/arguments.js';
import { type Args, type Command, keysOf } from '../commands/definition.js';
import { findCommand } from '../commands/table.js';
import { requestBytesMax, tooManyKeyBytes } from '../keyspace/limits.js';
import { nameOf, type Snapshot, Workspace, type Write } from '../keyspace/workspace.js';
import {
  type Bytes,
  ELEMENT_BYTES,
  type ErrorReply,
  NULL_ARRAY,
  type Reply,
  replyBytes,
  replyOf,
} from '../protocol/reply.js';

/** Further steps wait for another run, so that the replies of one run stay small. */
const RUN_COST_BYTES = 1_048_576;

/** An entry of a token's script cache. */
export interface Script {
  readonly sha: string;
  readonly source: Bytes;
  /** The source does not compile, so EVALSHA and SCRIPT EXISTS treat the script as unknown. */
  isInvalid: boolean;
  /** Whether any run has been fast, and whether any has been slow. */
  wasFast: boolean;
  wasSlow: boolean;
}

/** A command's use of a script. */
export interface ScriptUse {
  readonly script: Script;
  /** Identifies the token. */
  readonly token: string;
  /** Null if the script is only compiled. */
  readonly keyCount: number | null;
  readonly isReadOnly: boolean;
  /** The size of the cached source that EVALSHA keeps alive, or 0 if that is already counted. */
  readonly bytes: number;
  readonly isExpectedSlow: boolean;
  /** Null until this use of the script has run. */
  wasSlow: boolean | null;
}

export const isScriptUse = (use: ScriptUse | ErrorReply | undefined): use is ScriptUse =>
  use !== undefined && 'script' in use;

/** What takes effect atomically: one command or script, or the commands between MULTI and EXEC. */
export interface Step {
  readonly database: number;
  readonly calls: readonly Args[];
  /** Parallel to `calls`: a call's script, the error from looking that up, or undefined for other commands. */
  readonly scripts: readonly (ScriptUse | ErrorReply | undefined)[];
  /** The revisions that WATCH saw; the step does not run if one has changed. Null unless the step is a MULTI block. */
  readonly watched: ReadonlyMap<Bytes, number> | null;
  /** The names of the keys that it watches or has as arguments. A script may use others too. */
  readonly names: readonly Bytes[];
  /** The size of its arguments. */
  readonly bytes: number;
  readonly isReadOnly: boolean;
  readonly hasScript: boolean;
  /** A script of the step is too slow to make other steps wait, so the step runs alone in the slow thread. */
  isSlow: boolean;
  /** True if the step arrived in a batch that runs in segments. See `firstSegmentOrAll`. */
  isSegmented?: boolean;
  /** Once set, it is the step's reply, and the step does not run. */
  failure: ErrorReply | null;
}

export const hasFailed = ({ failure }: Step): boolean => failure !== null;

/** False for a step such as PING, which no outage can affect. */
export const usesKeys = ({ names, hasScript }: Step): boolean => names.length > 0 || hasScript;

/** True if the step is known to be slow, or has a script that has never been fast. */
export const mayBeSlow = ({ isSlow, scripts }: Step): boolean =>
  isSlow || scripts.some((use) => isScriptUse(use) && !use.script.wasFast);

export interface StepResult {
  readonly reply: Reply;
  /** The selected database after the step. */
  readonly database: number;
  /** The keys that its scripts have used. They are checked against the token's grants before the commit. */
  readonly accesses: ReadonlyMap<Bytes, Access> | null;
  /** To be sent once the step has taken effect. `replyAt` is the position of the PUBLISH, or null in a script. */
  readonly published?: readonly { readonly message: Message; readonly replyAt: number | null }[];
}

/** Returns the result of a step that has run no script and has not changed the database number. */
export const plainResult = ({ database }: Step, reply: Reply): StepResult => ({ reply, database, accesses: null });

interface RunBase {
  /** The names whose state in the snapshot was used, including the missing ones. */
  readonly reads: readonly Bytes[];
  /** The names that the snapshot lacks. If there are any, the rest of the run is void. */
  readonly missing: readonly Bytes[];
  /** The missing names whose values are needed. */
  readonly missingValues: readonly Bytes[];
}

/** At least the first step has run. */
export interface CompletedRun extends RunBase {
  readonly kind: 'completed';
  readonly results: readonly StepResult[];
  readonly writes: readonly Write[];
  readonly costBytes: number;
}

/** The step at `index` has exceeded a limit, possibly together with those before it. No step has a result. */
export interface StoppedRun extends RunBase {
  readonly kind: 'stopped';
  readonly index: number;
  /** Null if a script has only exceeded the limits of the fast thread. The step is then run again with `isSlow`. */
  readonly error: ErrorReply | null;
}

export type Run = CompletedRun | StoppedRun;

/** Runs steps in another thread. A step with `isSlow` is passed alone. Never rejects. */
export interface ScriptRunner {
  /** @param client steps of different clients take turns */
  run(snapshot: Snapshot, steps: readonly Step[], client: string, isCancelled?: () => boolean): Promise<Run>;
}

/** A script that must be run before a step can go on. */
export interface ScriptCall {
  readonly use: ScriptUse;
  readonly args: Args;
  /** The index in `Step.calls`. */
  readonly position: number;
  /** Runs a command for the script, and throws `CommandError` if that fails. */
  readonly call: (command: Command, args: Args) => Reply;
}

function call(db: Workspace, command: Command, args: Args): Reply {
  const [missingBefore, valuesBefore] = [db.missing.size, db.missingValues.size];
  db.progress(ELEMENT_BYTES * args.length);
  try {
    return command.run!(db, args);
  } finally {
    // A key that the snapshot lacks seems absent, which can end the command before it reads its other keys. Read those
    // too, or discovering each would take another round.
    const keys = db.missing.size > missingBefore ? keysOf(command, args) : [];
    const needsValues = db.missingValues.size > valuesBefore;
    if (keys.length > db.missing.size - missingBefore) for (const key of keys) db.prefetch(key, needsValues);
  }
}

function* runStep(db: Workspace, step: Step): Generator<ScriptCall, StepResult, Reply> {
  const { database, calls, watched, failure } = step;
  if (failure !== null) return plainResult(step, failure);
  if (watched !== null && [...watched].filter(([name, revision]) => db.revisionOf(name) !== revision).length > 0)
    return plainResult(step, NULL_ARRAY);
  db.database = database;
  const accesses = step.hasScript ? new Map<Bytes, Access>() : null;
  let keyBytes = 0;
  const callFromScript = (command: Command, args: Args): Reply => {
    for (const key of keysOf(command, args)) {
      const name = nameOf(db.database, key);
      // A script can make up any number of keys, and they are kept even if their command fails.
      if (!accesses!.has(name)) keyBytes += ELEMENT_BYTES + key.length;
      if (keyBytes > requestBytesMax(db.valueBytes)) db.fail(tooManyKeyBytes(db.valueBytes));
      if (accesses!.get(name) !== 'readwrite') accesses!.set(name, command.access!);
    }
    return call(db, command, args);
  };
  const replies: Reply[] = [];
  const published: { message: Message; replyAt: number | null }[] = [];
  for (let i = 0; i < calls.length && db.failure === null; i++) {
    const args = calls[i]!;
    try {
      const use = step.scripts[i];
      let reply: Reply;
      if (use === undefined) reply = call(db, findCommand(args), args);
      else if ('error' in use) reply = use;
      else {
        // SELECT in a script lasts only for that script.
        const selected = db.database;
        reply = yield { use, args, position: i, call: callFromScript };
        db.database = selected;
      }
      db.charge(replyBytes(reply));
      replies.push(reply);
    } catch (error) {
      replies.push(replyOf(error));
      db.charge(replyBytes(replyOf(error)));
    }
    for (const message of db.messages.splice(0))
      published.push({ message, replyAt: keyword(args[0]!) === 'publish' ? i : null });
  }
  const result = { reply: watched === null ? replies[0]! : replies, database: db.database, accesses };
  return published.length === 0 ? result : { ...result, published };
}

export const stoppedRun = (db: Workspace, index: number): StoppedRun => ({
  kind: 'stopped',
  index,
  error: db.failure,
  reads: db.reads(),
  missing: [...db.missing],
  missingValues: [...db.missingValues],
});

/** Runs steps without scripts in order, each on the writes of those before it. See `Workspace` for `isOverdue`. */
export function runSteps(snapshot: Snapshot, steps: readonly Step[], isOverdue?: () => boolean): Run {
  const { done, value } = runStepwise(new Workspace(snapshot, isOverdue), steps, () => true).next();
  if (!done) throw new Error('invariant: scripts run in their own threads');
  return value;
}

/**
 * Like `runSteps`, but yields each script and takes its reply. The Lua engine keeps compiled scripts only while it
 * runs, so it has to call this code and not the other way round.
 * @param mayBegin is asked before each step, and must allow the first
 */
export function* runStepwise(
  db: Workspace,
  steps: readonly Step[],
  mayBegin: (index: number) => boolean,
): Generator<ScriptCall, Run, Reply> {
  const results: StepResult[] = [];
  for (let index = 0; index < steps.length && db.costBytes <= RUN_COST_BYTES && mayBegin(index); index++) {
    try {
      results.push(yield* runStep(db, steps[index]!));
    } catch (error) {
      if (db.failure === null) throw error;
    }
    if (db.failure !== null) return stoppedRun(db, index);
  }
  const [missing, missingValues] = [[...db.missing], [...db.missingValues]];
  const writes = missing.length === 0 ? db.writes() : [];
  return { kind: 'completed', results, reads: db.reads(), missing, missingValues, writes, costBytes: db.costBytes };
}
