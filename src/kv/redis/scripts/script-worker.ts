/** The thread that runs scripts. Each request has one or more jobs, and gets one response. See docs/design/redis.md. */

import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { setImmediate } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { createContext, runInNewContext, Script } from 'node:vm';
import { parentPort, workerData } from 'node:worker_threads';
import { type LuaEngine, LuaWasmModule, load, type ReplyValue } from 'lua-redis-wasm';
import { collectionTypeOf } from '../../api/format/collection-codec.ts';
import { decodeCollection, MIN_CACHED_BYTES, resetCollectionCache } from '../keyspace/collection.ts';
import { replyOf } from '../protocol/reply.ts';
import type { Run } from '../steps/step.ts';
import { resizeModule } from './lua-module.ts';
import { RUNTIME } from './lua-runtime.ts';
import { LuaSession, type ScriptJob } from './lua-session.ts';

export interface ScriptWorkerData {
  /** The memory of an engine, from 8 MiB to below 1 GiB. */
  readonly memoryBytes: number;
  /** How many tokens keep their engine between requests. */
  readonly enginesMax: number;
  /** Raises the limit on the thread's decoded collections. */
  readonly collectionBytes?: number;
}

export interface WorkerRequest {
  /** All jobs have this token. */
  readonly token: string;
  readonly jobs: readonly ScriptJob[];
  /** No further step is started once the request has run for this long. */
  readonly windowMs: number;
  /** When a step that is still running is interrupted, from the start of the request. */
  readonly timeoutMs: number;
  /** Overrides the memory of the engine. Only for a thread that keeps no engines. */
  readonly memoryBytes?: number;
}

export interface WorkerResponse {
  /** The runs of the jobs that have finished, in order. Later jobs have none. */
  readonly runs: readonly Run[];
  /** The SHA-1 of the scripts that do not compile. */
  readonly invalid: readonly string[];
  /** Set if the next job was interrupted. The error of its run is null, unless it had exceeded another limit. */
  readonly stop: { readonly cause: 'time' | 'memory' | 'stack'; readonly run: Run } | null;
  /** A lower bound on the processor time of the last step. */
  readonly stepMs: number;
  /** For how long the thread was waiting for a processor. */
  readonly waitedMs: number;
}

/** Garbage is collected once dropped engines hold this much memory. V8 by itself would let several pile up. */
const MAX_DROPPED_BYTES = 16_777_216;
/** The engine's own limit, which `pcall` can evade. It is set beyond what fits in any time limit. */
const MAX_INSTRUCTIONS = 2 ** 31 - 1;
const MAX_DECODED_AHEAD_BYTES = 1_048_576;
const RUNTIME_BYTES = Buffer.from(RUNTIME);

/** The runtime is passed as an argument, so that the engine does not hash it and errors can name it `runtime`. */
const runRuntime = (engine: LuaEngine): ReplyValue =>
  engine.evalWithArgs('return loadstring(KEYS[1], "=runtime")()', [RUNTIME_BYTES], [session.secret]);

const { memoryBytes, enginesMax, collectionBytes }: ScriptWorkerData = workerData;
resetCollectionCache(collectionBytes);
const builtModule = readFileSync(new URL(LuaWasmModule.defaultWasmPath()));
const usualModule = resizeModule(builtModule, memoryBytes);

/**
 * By token, the least recently used first. Tokens do not share an engine, because a script can change its settings, and
 * might exploit a bug in its C code.
 */
const engines = new Map<string, LuaEngine>();
let droppedBytes = 0;
let session: LuaSession;
/** The engine turns what the host throws into a Lua error, which would hide a bug. */
let hostError: unknown;

const context = createContext({ work: null });
const callWork = new Script('work()');
setFlagsFromString('--expose-gc');
const collectGarbage: () => void = runInNewContext('gc');

function serve(args: Buffer[]): ReplyValue {
  try {
    return session.serve(args);
  } catch (error) {
    hostError ??= error;
    return null;
  }
}

async function createEngine(bytes = memoryBytes): Promise<LuaEngine> {
  const wasmBytes = bytes === memoryBytes ? usualModule : resizeModule(builtModule, bytes);
  const module = await load({ wasmBytes, profile: 'valkey-9.0', limits: { maxFuel: MAX_INSTRUCTIONS } });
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

/** Caches large collections before the clock starts. The fast thread's time is too short to ever finish decoding one. */
function decodeAhead({ snapshot }: ScriptJob): void {
  let leftBytes = MAX_DECODED_AHEAD_BYTES;
  for (const [name, stored] of snapshot.keys) {
    const type = stored && collectionTypeOf(stored.contentType);
    if (!type || stored.value === undefined || stored.bytes < MIN_CACHED_BYTES || stored.bytes > leftBytes) continue;
    leftBytes -= stored.bytes;
    try {
      decodeCollection(name, stored.value, type);
    } catch (error) {
      // The command that uses a malformed value reports it. `replyOf` rethrows any other error.
      replyOf(error);
    }
  }
}

async function runJobs({ token, jobs, windowMs, timeoutMs, memoryBytes }: WorkerRequest): Promise<WorkerResponse> {
  const engine = engines.get(token) ?? (await createEngine(memoryBytes));
  engines.delete(token);
  jobs.forEach(decodeAhead);
  const [startMs, startThreadMs] = [performance.now(), threadMs()];
  let stepStartMs = 0;
  session = new LuaSession(randomUUID(), jobs, () => {
    const elapsedMs = performance.now() - startMs;
    if (elapsedMs < windowMs) stepStartMs = elapsedMs;
    return elapsedMs < windowMs;
  });
  hostError = undefined;
  let stop: WorkerResponse['stop'] = null;
  try {
    // With a closure, the session's callback would keep a dropped engine alive.
    context.work = runRuntime.bind(null, engine);
    const failure: { err: Buffer } | null = callWork.runInContext(context, { timeout: timeoutMs });
    if (failure !== null) throw new Error(String(failure.err));
    if (hostError !== undefined) throw hostError;
    engines.set(token, engine);
    if (engines.size > enginesMax) engines.delete(engines.keys().next().value!);
  } catch (error) {
    resetCollectionCache(collectionBytes);
    const run = session.stopped();
    stop = run && { cause: causeOf(error), run };
  }
  context.work = null;
  const usedMs = threadMs() - startThreadMs;
  const waitedMs = performance.now() - startMs - usedMs;
  return { runs: session.runs, invalid: session.invalid, stop, stepMs: usedMs - stepStartMs, waitedMs };
}

// Warm up: V8 compiles the engine's code on first use, which would make the first script seem slow. Later engines share
// the compiled code only while this one exists, so it is kept.
session = new LuaSession(randomUUID(), [], () => true);
context.firstEngine = await createEngine();
runRuntime(context.firstEngine);

parentPort!.on('message', async (request: WorkerRequest) => {
  const result = await runJobs(request);
  if (!engines.has(request.token)) droppedBytes += memoryBytes;
  if (droppedBytes > MAX_DROPPED_BYTES) {
    // The engine is reachable until this task has ended.
    await setImmediate();
    collectGarbage();
    droppedBytes = 0;
  }
  parentPort!.postMessage(result);
});
