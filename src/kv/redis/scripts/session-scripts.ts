/** Finds the script that a connection's command refers to, and checks the command's other arguments. */
import { integer, keyword } from '../commands/arguments.ts';
import type { Args, Command } from '../commands/definition.ts';
import { type Bytes, CommandError, type ErrorReply, replyOf } from '../protocol/reply.ts';
import { isScriptUse, type Script, type ScriptUse, type Step } from '../steps/step.ts';
import type { SharedScripts } from './shared-scripts.ts';

export const NO_SCRIPT = 'NOSCRIPT No matching script.';
const SHA_LENGTH = 40;
/** About as many scripts as a token's cache can hold. */
const MAX_FETCHED = 10_000;
const MAX_SHEBANG_BYTES = 1_024;
const FLAGS = ['no-writes', 'allow-oom', 'allow-stale', 'no-cluster', 'allow-cross-slot-keys'];

/**
 * Returns the flags in a first line like `#!lua flags=no-writes`, or null if there is no such line.
 * @throws CommandError if it is invalid
 */
function flagsOf(source: Bytes): string[] | null {
  if (!source.startsWith('#!')) return null;
  const end = source.indexOf('\n');
  if (end < 0 || end > MAX_SHEBANG_BYTES) throw new CommandError('ERR Invalid script shebang');
  const [engine, ...options] = source.slice(2, end).trimEnd().split(/\s+/);
  if (keyword(engine!) !== 'lua') throw new CommandError(`ERR Could not find scripting engine '${engine}'`);
  return options.flatMap((option) => {
    if (!option.startsWith('flags=')) throw new CommandError(`ERR Unknown lua shebang option: ${option}`);
    const flags = option === 'flags=' ? [] : option.slice('flags='.length).split(',');
    const unknown = flags.find((flag) => !FLAGS.includes(flag));
    if (unknown !== undefined) throw new CommandError(`ERR Unexpected flag in script shebang: ${unknown}`);
    return flags;
  });
}

function keyCountOf(args: Args): number {
  const count = Number(integer(args[2]!));
  if (count > args.length - 3) throw new CommandError("ERR Number of keys can't be greater than number of args");
  if (count < 0) throw new CommandError("ERR Number of keys can't be negative");
  return count;
}

export class SessionScripts {
  readonly #shared: SharedScripts;
  readonly #token: () => string;
  #last: ScriptUse | null = null;

  /** @param token identifies the connection's current token */
  constructor(shared: SharedScripts, token: () => string) {
    this.#shared = shared;
    this.#token = token;
  }

  /** Copies the scripts from other nodes if necessary. */
  async exist(shas: Args): Promise<boolean[]> {
    const wanted = shas.filter(({ length }) => length === SHA_LENGTH).map(keyword);
    await this.#shared.fetch(this.#token(), [...new Set(wanted)].slice(0, MAX_FETCHED));
    return shas.map((sha) => this.#find(sha) !== undefined);
  }

  flush(): Promise<void> {
    return this.#shared.flush(this.#token());
  }

  /** True if the command names a script that this node lacks. */
  lacks({ name }: Command, [, sha]: Args): boolean {
    return name.startsWith('evalsha') && this.#find(sha!) === undefined;
  }

  /** Sends the scripts that the steps have loaded to the other nodes. Returns null if there are none. */
  publish(steps: readonly Step[]): Promise<void> | null {
    const uses = steps.flatMap(({ hasScript, scripts }) => (hasScript ? scripts.filter(isScriptUse) : []));
    const loaded = uses.flatMap(({ keyCount, script }) => (keyCount === null ? script.sha : []));
    return loaded.length === 0 ? null : this.#shared.publish(uses[0]!.token, loaded);
  }

  /** Called when the command arrives, so that a later one in the same pipeline or block finds the script. */
  resolve(command: Command, args: Args): ScriptUse | ErrorReply {
    try {
      this.#last = this.#use(command.name, args);
      return this.#last;
    } catch (error) {
      return replyOf(error);
    }
  }

  #use(name: string, args: Args): ScriptUse {
    const isBySha = name.startsWith('evalsha');
    if (isBySha && args[1]!.length !== SHA_LENGTH) throw new CommandError(NO_SCRIPT);
    const keyCount = name === 'script|load' ? null : keyCountOf(args);
    const cached = isBySha ? this.#find(args[1]!) : undefined;
    const source = isBySha ? cached?.source : args[keyCount === null ? 2 : 1];
    if (source === undefined) throw new CommandError(NO_SCRIPT);
    const flags = flagsOf(source);
    const token = this.#token();
    const script = cached ?? this.#shared.cache.add(token, source, keyCount === null ? 'loaded' : 'evaluated');
    const isReadOnly = flags?.includes('no-writes') ?? name.endsWith('_ro');
    if (name.endsWith('_ro') && !isReadOnly)
      throw new CommandError('ERR Can not execute a script with write flag using *_ro command.');
    const bytes = isBySha && this.#last?.script !== script ? source.length : 0;
    return { script, token, keyCount, isReadOnly, bytes, isExpectedSlow: this.#expectsSlow(script), wasSlow: null };
  }

  #expectsSlow(script: Script): boolean {
    const followsSlow = this.#last === null ? false : this.#last.wasSlow;
    // The previous script of the pipeline has not run yet. A wrong guess would send all that follow to the slow thread.
    if (followsSlow === null) return false;
    // A fast script may be slow for some arguments. Only the connection that has just seen that expects it again.
    if (script.wasFast) return followsSlow && this.#last!.script === script;
    // After a slow script, expect another. Otherwise a series of different endless scripts would block the fast thread.
    return followsSlow || script.wasSlow;
  }

  #find(sha: Bytes): Script | undefined {
    const script = this.#shared.cache.find(this.#token(), keyword(sha));
    return script?.isInvalid ? undefined : script;
  }
}
