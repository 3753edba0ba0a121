/** Runs commands in real script threads, on an empty store that keeps nothing. */

import { fileURLToPath, pathToFileURL } from 'node:url';
import { build } from 'esbuild';
import { findCommand } from '../../../../src/kv/redis/commands/table.js';
import { callOf, stepOf } from '../../../../src/kv/redis/connections/block.js';
import type { Reply } from '../../../../src/kv/redis/protocol/reply.js';
import { ScriptCache } from '../../../../src/kv/redis/scripts/script-cache.js';
import { ScriptPool, type ScriptPoolOptions } from '../../../../src/kv/redis/scripts/script-pool.js';
import { ScriptThread } from '../../../../src/kv/redis/scripts/script-thread.js';
import { SessionScripts } from '../../../../src/kv/redis/scripts/session-scripts.js';
import { SharedScripts } from '../../../../src/kv/redis/scripts/shared-scripts.js';
import { runSteps } from '../../../../src/kv/redis/steps/step.js';

const pathOf = (relative: string): string => fileURLToPath(new URL(`../../../../${relative}`, import.meta.url));

/** Bundles the worker in memory, so that the tests need no build. */
export async function realThreads(): Promise<ScriptPoolOptions['createThread']> {
  const { outputFiles } = await build({
    entryPoints: [pathOf('src/kv/redis/scripts/script-worker.ts')],
    bundle: true,
    format: 'esm',
    platform: 'node',
    write: false,
    alias: { 'lua-redis-wasm': pathToFileURL(pathOf('node_modules/lua-redis-wasm/dist/index.node.mjs')).href },
    external: ['file:*'],
  });
  const source = Buffer.from(`${outputFiles[0]!.text}\n//# sourceURL=script-worker.js`);
  return (data) =>
    new ScriptThread(new URL(`data:text/javascript;base64,${source.toString('base64')}`), data, console.error);
}

export class ScriptNode {
  readonly pool: ScriptPool;
  readonly #cache = new SharedScripts(new ScriptCache(), { nodes: () => [], define: () => async () => new Map() });

  constructor(createThread: ScriptPoolOptions['createThread'], monotonicMs = () => performance.now()) {
    this.pool = new ScriptPool({ createThread, valueBytes: 1_048_576, monotonicMs, random: Math.random });
  }

  /** Returns a function that runs a command in rounds, as an optimistic commit does. */
  connect(token = 'a', isCancelled = () => false): (...args: string[]) => Promise<Reply> {
    const scripts = new SessionScripts(this.#cache, () => token);
    return async (...args) => {
      const step = stepOf(0, [callOf(findCommand(args), args, 0, scripts)], null);
      for (let names = step.names; ;) {
        const snapshot = { keys: new Map(names.map((name) => [name, null])), nowMs: 1e12, valueBytes: 1_048_576 };
        const run = step.hasScript
          ? await this.pool.run(snapshot, [step], token, isCancelled)
          : runSteps(snapshot, [step]);
        if (run.missing.length > 0) names = run.reads;
        else if (run.kind === 'completed') return run.results[0]!.reply;
        else if (run.error !== null) return run.error;
        else step.isSlow = true;
      }
    };
  }
}
