/** The thread that runs scripts. Each message is a batch of jobs, and gets one answer. See docs/design/redis.md. */
import { readFileSync } from 'node:fs';
import { createContext, Script } from 'node:vm';
import { parentPort } from 'node:worker_threads';
import { type LuaEngine, load, type ReplyValue } from 'lua-redis-wasm';
import type { Run } from '../steps/step.js';
import { RUNTIME } from './lua-runtime.js';
import { LuaSession, type ScriptJob } from './lua-session.js';

export interface Batch {
  /** All jobs have this token. */
  readonly token: string;
  readonly jobs: readonly ScriptJob[];
  /** Steps begin only for this long. */
  readonly windowMs: number;
  /** When a step that is still running is interrupted, from the start of the batch. */
  readonly timeoutMs: number;
}

export interface BatchResult {
  /** Those of the first jobs. */
  readonly runs: readonly Run[];
  /** The SHA-1 of the scripts that do not compile. */
  readonly invalid: readonly string[];
  /** Set if the next job was interrupted. The error of its run is null, unless it had exceeded another limit. */
  readonly stop: { readonly cause: 'time' | 'memory' | 'stack'; readonly run: Run } | null;
  /** The processor time of the last step, or less. */
  readonly stepMs: number;
}

const ENGINES_MAX = 8;
/** An engine's memory never shrinks, so one that has used more than this is dropped. */
const KEPT_ENGINE_KIB = 4_096;
/** The engine's own limit, which `pcall` can evade. It is set beyond what fits in any time limit. */
const INSTRUCTIONS_MAX = 2 ** 31 - 1;
const RUNTIME_BYTES = Buffer.from(RUNTIME);

/** As an argument, the runtime is not hashed, and gets a name that tells its lines from a script's. */
const runRuntime = (engine: LuaEngine): ReplyValue =>
  engine.evalWithArgs('return loadstring(KEYS[1], "=runtime")()', [RUNTIME_BYTES]);

/**
 * By token, the least recently used first. Tokens do not share an engine, because a script can change its settings, and
 * can corrupt its memory by overflowing the C stack.
 */
const engines = new Map<string, LuaEngine>();
let session: LuaSession;
/** The engine turns what the host throws into a Lua error, which would hide a bug. */
let hostError: unknown;

const context = createContext({ work: null });
const callWork = new Script('work()');

function serve(args: Buffer[]): ReplyValue {
  try {
    return session.serve(args);
  } catch (error) {
    hostError ??= error;
    return null;
  }
}

async function createEngine(): Promise<LuaEngine> {
  const module = await load({ profile: 'valkey-9.0', limits: { maxFuel: INSTRUCTIONS_MAX } });
  const onSetResp = (protocol: 2 | 3): void => {
    session.protocol = protocol;
  };
  return module.create({ redisCall: serve, redisPcall: serve, log() {}, onSetResp });
}

/** Returns the processor time of this thread, or the elapsed time where the system does not tell. */
function threadMs(): number {
  try {
    return Number.parseInt(readFileSync('/proc/thread-self/schedstat', 'latin1'), 10) / 1e6 || performance.now();
  } catch {
    return performance.now();
  }
}

function causeOf(error: unknown): 'time' | 'memory' | 'stack' {
  if ((error as { code?: string }).code === 'ERR_SCRIPT_EXECUTION_TIMEOUT') return 'time';
  return /OOM|not enough memory|allocation failed/.test(String(error)) ? 'memory' : 'stack';
}

async function runBatch({ token, jobs, windowMs, timeoutMs }: Batch): Promise<BatchResult> {
  const engine = engines.get(token) ?? (await createEngine());
  engines.delete(token);
  const [startMs, startThreadMs] = [performance.now(), threadMs()];
  let stepStartMs = 0;
  session = new LuaSession(jobs, () => {
    const elapsedMs = performance.now() - startMs;
    if (elapsedMs < windowMs) stepStartMs = elapsedMs;
    return elapsedMs < windowMs;
  });
  hostError = undefined;
  let stop: BatchResult['stop'] = null;
  try {
    context.work = () => runRuntime(engine);
    const peakKib: ReplyValue = callWork.runInContext(context, { timeout: timeoutMs });
    if (typeof peakKib !== 'number') throw new Error(String((peakKib as { err?: Buffer } | null)?.err));
    if (hostError !== undefined) throw hostError;
    if (peakKib <= KEPT_ENGINE_KIB) engines.set(token, engine);
    if (engines.size > ENGINES_MAX) engines.delete(engines.keys().next().value!);
  } catch (error) {
    const run = session.stopped();
    stop = run && { cause: causeOf(error), run };
  }
  context.work = null;
  return { runs: session.runs, invalid: session.invalid, stop, stepMs: threadMs() - startThreadMs - stepStartMs };
}

// Code is compiled on first use, which would count as the time of the first script.
session = new LuaSession([], () => true);
runRuntime(await createEngine());
parentPort!.on('message', async (batch: Batch) => parentPort!.postMessage(await runBatch(batch)));
