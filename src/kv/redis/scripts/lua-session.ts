/** Runs the jobs of one worker request in one run of the Lua runtime, and serves the runtime's calls to the host. */

import { createHash } from 'node:crypto';
import type { ReplyValue } from 'lua-redis-wasm';
import { ArityError, databaseWideError, keyword, UnknownCommandError } from '../commands/arguments.ts';
import type { Args, Command } from '../commands/definition.ts';
import { findCommand } from '../commands/table.ts';
import { UNSUPPORTED } from '../commands/unsupported.ts';
import { type Snapshot, Workspace } from '../keyspace/workspace.ts';
import { formatNumber } from '../protocol/double.ts';
import {
  type Bytes,
  CommandError,
  ELEMENT_BYTES,
  type Protocol,
  type Reply,
  replyBytes,
  replyOf,
  toBuffer,
} from '../protocol/reply.ts';
import { type Run, runStepwise, type ScriptCall, type Step, stoppedRun } from '../steps/step.ts';
import { LIBRARY } from './lua-library.ts';
import { prepareSource } from './lua-source.ts';
import { decodeResult, formatInteger, parseNumber, toLua } from './lua-values.ts';
import { NO_SCRIPT } from './session-scripts.ts';

export interface ScriptJob {
  readonly snapshot: Snapshot;
  readonly steps: readonly Step[];
  /** For `math.random`, by step. A step keeps its seed, or keys derived from it would differ in each round. */
  readonly seeds: readonly number[];
}

const UNKNOWN_COMMAND = 'ERR Unknown command called from script';
const MISSING_GLOBAL = /__RLUA_E__:global-read:(.*)(?= script: on )/s;

const PREPARED = { countMax: 128, bytesMax: 16_384 } as const;
/** By SHA-1. */
const prepared = new Map<string, Buffer>();

function preparedOf(sha: string, source: Bytes): Buffer {
  const known = prepared.get(sha);
  if (known !== undefined) return known;
  const buffer = toBuffer(prepareSource(source.startsWith('#!') ? source.slice(source.indexOf('\n')) : source));
  if (prepared.size === PREPARED.countMax) prepared.clear();
  if (buffer.length <= PREPARED.bytesMax) prepared.set(sha, buffer);
  return buffer;
}

/**
 * Returns the error for a command that only Valkey has, or null for any other. It names the command, because a script
 * calls many. It ends with a period, because `redis.call` appends " script: on @user_script:LINE." as in Valkey.
 */
function unsupportedError(args: Args): CommandError | null {
  const words = args.slice(0, 2).map(keyword);
  const name = [words[0]!, words.join('|')].find((each) => UNSUPPORTED.has(each));
  if (name === undefined) return null;
  return new CommandError(
    `${UNKNOWN_COMMAND}: '${name.replace('|', ' ')}' is not supported; ${UNSUPPORTED.get(name)}.`,
  );
}

/** @throws CommandError unless a script may call the command */
function commandInScript(args: Args, isReadOnly: boolean): Command {
  if (args.length === 0) throw new CommandError('ERR Please specify at least one argument for this call');
  let command: Command;
  try {
    command = findCommand(args);
  } catch (error) {
    if (error instanceof ArityError) throw new CommandError('ERR Wrong number of args calling command from script');
    throw unsupportedError(args) ?? (error instanceof UnknownCommandError ? new CommandError(UNKNOWN_COMMAND) : error);
  }
  if (command.isDatabaseWide) throw databaseWideError(command.name);
  if (command.run === undefined) throw new CommandError('ERR This Valkey command is not allowed from script');
  if (isReadOnly && (command.access === 'readwrite' || command.name === 'publish'))
    throw new CommandError('ERR Write commands are not allowed from read-only scripts.');
  return command;
}

export class LuaSession {
  /** The runs of the jobs that have finished, in order. */
  readonly runs: Run[] = [];
  /** The SHA-1 of the scripts that do not compile. */
  readonly invalid: string[] = [];
  /** The protocol that the current script has chosen with `redis.setresp`. */
  protocol: Protocol = 2;
  /** Marks the runtime's own calls. Only the runtime has it, in a local variable that no script can reach. */
  readonly secret: string;
  readonly #jobs: readonly ScriptJob[];
  readonly #mayBegin: () => boolean;
  readonly #compiled = new Set<string>();
  #db!: Workspace;
  #steps: Generator<ScriptCall, Run, Reply> | null = null;
  #current!: ScriptCall;
  #index = 0;
  #costBytes = 0;
  /** The parts of the current script's result that the runtime has sent ahead. */
  #resultStart = '';

  /** @param mayBegin is asked before each step. The first one runs in any case. */
  constructor(secret: string, jobs: readonly ScriptJob[], mayBegin: () => boolean) {
    this.secret = secret;
    this.#jobs = jobs;
    this.#mayBegin = mayBegin;
  }

  /** Returns the run of the job that was interrupted, if there is one. */
  stopped(): Run | null {
    return this.#steps && stoppedRun(this.#db, this.#index);
  }

  /**
   * Serves the engine's `redis.pcall`. A script can reach that function through `_G`, so a call without the secret is
   * an ordinary command. The other calls are not trusted either, because a script might exploit a bug in the engine.
   */
  serve(args: Buffer[]): ReplyValue {
    const request = args[0]?.toString('latin1');
    if (!request?.startsWith(this.secret)) return toLua(this.#call(args, []), this.protocol);
    const buffers = args.slice(1);
    const [kind, ...positions] = request.slice(this.secret.length).split(' ', args.length);
    if (kind === 'c') return toLua(this.#call(buffers, positions), this.protocol);
    if (kind === 'h') return toBuffer(createHash('sha1').update(buffers[0]!).digest('hex'));
    const text = buffers[0]!.toString('latin1');
    if (kind === 'o') return this.#addToResult(text + buffers[1]!.toString('latin1'));
    if (kind === 'f') return toLua(formatInteger(text), 2);
    if (kind === 'p') return toBuffer(prepareSource(text));
    if (kind === 'l') return LIBRARY.has(text) ? toBuffer(LIBRARY.get(text)!) : null;
    return this.#next(kind === 'n' ? null : this.#replyOf(kind!, this.#resultStart + text));
  }

  #addToResult(part: Bytes): null {
    if (this.#resultStart.length + part.length > this.#db.costBytesMax)
      throw new Error('the result of a script is too long');
    this.#resultStart += part;
    return null;
  }

  #call(buffers: readonly Buffer[], numberPositions: readonly string[]): Reply {
    const db = this.#db;
    if (db.failure !== null) return db.failure;
    try {
      // The limit on work applies to each call separately, because the time limit already bounds the whole script.
      db.costBytes = this.#costBytes;
      db.charge(buffers.reduce((sum, { length }) => sum + ELEMENT_BYTES + length, 0));
      const args = buffers.map((buffer) => buffer.toString('latin1'));
      for (const position of numberPositions) {
        const at = Number(position) - 1;
        args[at] = formatNumber(parseNumber(args[at]!));
      }
      const [costBefore, messagesBefore] = [db.costBytes, db.messages.length];
      const reply = this.#current.call(commandInScript(args, this.#current.use.isReadOnly), args);
      // Published messages stay in memory until the commit, so their cost does carry over to later calls.
      if (db.messages.length > messagesBefore) this.#costBytes += db.costBytes - costBefore;
      db.charge(replyBytes(reply));
      return reply;
    } catch (error) {
      return replyOf(error);
    }
  }

  #replyOf(outcome: string, text: Bytes): Reply {
    const { sha } = this.#current.use.script;
    this.#resultStart = '';
    this.#db.costBytes = this.#costBytes;
    if (outcome === 's') {
      this.invalid.push(sha);
      // The source was cached earlier in this pipeline, before it was compiled. Valkey would not have cached it.
      if (keyword(this.#current.args[0]!).startsWith('evalsha')) return { error: NO_SCRIPT };
      return { error: `ERR Error compiling script (new function): ${text}` };
    }
    this.#compiled.add(sha);
    if (outcome === 'k') return sha;
    if (outcome === 'r') {
      const reply = decodeResult(text, this.protocol, this.#db.costBytesMax);
      // A status ends at its first NUL, but keeps the whole text in memory.
      this.#db.costBytes += Math.max(0, text.length - replyBytes(reply));
      return reply;
    }
    if (outcome === 'e')
      return { error: text.replace(MISSING_GLOBAL, "Script attempted to access nonexistent global variable '$1'") };
    // The result is too large. Charging for it fails the step.
    this.#db.costBytes = this.#db.costBytesMax;
    return null;
  }

  /** Passes a script's reply on, and returns the next script for the runtime, or null. */
  #next(reply: Reply): ReplyValue {
    for (;;) {
      const job = this.#jobs[this.runs.length];
      if (this.#steps === null) {
        if (job === undefined || (!this.#mayBegin() && this.runs.length > 0)) return null;
        this.#db = new Workspace(job.snapshot);
        this.#index = 0;
        this.#steps = runStepwise(this.#db, job.steps, (index) => {
          if (index > 0 && !this.#mayBegin()) return false;
          this.#index = index;
          return true;
        });
      }
      const { done, value } = this.#steps.next(reply);
      if (!done) return this.#begin(value, job!.seeds[this.#index]!);
      this.#steps = null;
      this.runs.push(value);
    }
  }

  #begin(call: ScriptCall, seed: number): ReplyValue {
    const { args, use, position } = call;
    const { sha, source } = use.script;
    this.#current = call;
    this.#costBytes = this.#db.costBytes;
    const script = [toBuffer(sha), this.#compiled.has(sha) ? 0 : preparedOf(sha, source)];
    if (use.keyCount === null) return script;
    const values = args.slice(3).map(toBuffer);
    const roomBytes = this.#db.costBytesMax - this.#costBytes;
    return [...script, values.slice(0, use.keyCount), values.slice(use.keyCount), seed + position, roomBytes];
  }
}
