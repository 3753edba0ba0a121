/**
 * Runs steps against a snapshot of keys. A *step* is what takes effect atomically: a command, a script or a MULTI
 * block. A *run* executes some steps in order, and returns their replies and writes without changing the store.
 *
 * The keys that a step needs are only known by running it. A key that the snapshot lacks is treated as absent and
 * reported as *missing*; the caller then reads it and repeats the run. Keys are identified by their *name*, which is
 * the key with its database's prefix. Steps and runs are plain data, so that they can be passed to another thread.
 */
import type { Access } from '../../api/auth/access.ts';
import type { Message } from '../../api/index.ts';
import { keyword } from '../commands/arguments.ts';
import { type Args, type Command, keysOf } from '../commands/definition.ts';
import { findCommand } from '../commands/table.ts';
import { requestBytesMax, tooManyKeyBytes } from '../keyspace/limits.ts';
import { nameOf, type Snapshot, Workspace, type Write } from '../keyspace/workspace.ts';
import {
  type Bytes,
  ELEMENT_BYTES,
  type ErrorReply,
  NULL_ARRAY,
  type Reply,
  replyBytes,
  replyOf,
} from '../protocol/reply.ts';

/** Once the work and the replies of a run exceed this, it starts no further step, which bounds its memory. */
const RUN_COST_BYTES = 1_048_576;

/** An entry of a token's script cache. */
export interface Script {
  readonly sha: string;
  readonly source: Bytes;
  /** The source does not compile, so EVALSHA and SCRIPT EXISTS treat the script as unknown. */
  isInvalid: boolean;
  /**
   * Whether any run of the script has kept within the limits of the fast thread, and whether any has exceeded them.
   * Scripts first run in that thread, and move to a slow thread if they need more time or memory.
   */
  wasFast: boolean;
  wasSlow: boolean;
}

/** A command's use of a script. */
export interface ScriptUse {
  readonly script: Script;
  /** Identifies the client's access token. Scripts of different tokens never share a Lua engine. */
  readonly token: string;
  /** How many of the arguments are keys. Null if the script is only compiled, as for SCRIPT LOAD. */
  readonly keyCount: number | null;
  readonly isReadOnly: boolean;
  /**
   * The memory to charge for the script's source, which a waiting EVALSHA keeps alive even if the cache drops it. 0 if
   * the source is already charged, as an argument or to an earlier command.
   */
  readonly bytes: number;
  /** True if earlier runs suggest that the script should skip the fast thread. */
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
  /** For each of `calls`: its script, or the error from looking the script up, or undefined for other commands. */
  readonly scripts: readonly (ScriptUse | ErrorReply | undefined)[];
  /**
   * Null unless the step is a MULTI block. Then it has the revision of each key at the time of WATCH, and the block
   * does not run if any of those keys has changed.
   */
  readonly watched: ReadonlyMap<Bytes, number> | null;
  /** The names of the keys that the step watches or has as arguments. A script may use other keys too. */
  readonly names: readonly Bytes[];
  /** The size of the step's arguments. */
  readonly bytes: number;
  readonly isReadOnly: boolean;
  readonly hasScript: boolean;
  /** A script of the step is too slow to make other steps wait, so the step runs alone in the slow thread. */
  isSlow: boolean;
  /** True if the step is part of a pipeline that runs in several commits. See `firstSegmentOrAll`. */
  isSegmented?: boolean;
  /** An error that ends the step. Once it is set, the step does not run, and has this error as its reply. */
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
  /**
   * The keys that the step's scripts have used, or null without scripts. A script's keys are unknown until it runs, so
   * they are checked against the token's grants afterwards, before the commit.
   */
  readonly accesses: ReadonlyMap<Bytes, Access> | null;
  /**
   * The messages to send once the step has taken effect. `replyAt` is the index of the PUBLISH in `Step.calls`, whose
   * reply will be the number of receivers. It is null for a message from a script.
   */
  readonly published?: readonly { readonly message: Message; readonly replyAt: number | null }[];
}

/** Returns the result of a step that has run no script and has not changed the database number. */
export const plainResult = ({ database }: Step, reply: Reply): StepResult => ({ reply, database, accesses: null });

interface RunBase {
  /** The keys that the steps have read, including the missing keys. The commit requires all of them to be unchanged. */
  readonly reads: readonly Bytes[];
  /** The keys that the steps needed and the snapshot lacks. If there are any, the run's results must not be used. */
  readonly missing: readonly Bytes[];
  /** The missing keys whose values are needed. For the other keys, metadata such as the revision suffices. */
  readonly missingValues: readonly Bytes[];
}

/** A run with results for the first steps, and for at least one step. The remaining steps need another run. */
export interface CompletedRun extends RunBase {
  readonly kind: 'completed';
  readonly results: readonly StepResult[];
  readonly writes: readonly Write[];
  readonly costBytes: number;
}

/** A run without results, because the step at `index` has exceeded a limit, alone or together with earlier steps. */
export interface StoppedRun extends RunBase {
  readonly kind: 'stopped';
  readonly index: number;
  /** Null if a script has only exceeded the limits of the fast thread. The step is then run again with `isSlow`. */
  readonly error: ErrorReply | null;
}

export type Run = CompletedRun | StoppedRun;

/** Runs steps in another thread. A step with `isSlow` must be passed alone. Never rejects. */
export interface ScriptRunner {
  /** @param client identifies the client, so that the thread can alternate between clients */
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
    // A key that the snapshot lacks seems absent, which can end the command before it reads its other keys. Mark those
    // keys as missing too. Otherwise each run would discover only one of them, and need another read from the store.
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
      // A script can generate any number of keys. `accesses` keeps each key even if its command fails, so it needs a
      // limit of its own.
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

/** Returns the run that ends because the step at `index` has exceeded a limit. */
export const stoppedRun = (db: Workspace, index: number): StoppedRun => ({
  kind: 'stopped',
  index,
  error: db.failure,
  reads: db.reads(),
  missing: [...db.missing],
  missingValues: [...db.missingValues],
});

/**
 * Runs steps that have no scripts, in order. Each step sees the writes of the steps before it.
 * @param isOverdue is polled during long commands, and stops the run with `INTERRUPTED` by returning true
 */
export function runSteps(snapshot: Snapshot, steps: readonly Step[], isOverdue?: () => boolean): Run {
  const { done, value } = runStepwise(new Workspace(snapshot, isOverdue), steps, () => true).next();
  if (!done) throw new Error('invariant: scripts run in their own threads');
  return value;
}

/**
 * Like `runSteps`, but yields each script to the caller, which runs it and passes its reply to `next`. This is a
 * generator because the Lua engine keeps compiled scripts only during one call into the engine. To compile a script
 * once for many steps, the loop over the steps has to be driven from within that call.
 * @param mayBegin is called before each step, and ends the run by returning false. It must allow the first step.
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
