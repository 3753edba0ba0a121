/** Runs commands in real script threads, on an empty store that keeps nothing. */

import { findCommand } from '../../../../src/kv/redis/commands/table.ts';
import { callOf, stepOf } from '../../../../src/kv/redis/connections/block.ts';
import type { Reply } from '../../../../src/kv/redis/protocol/reply.ts';
import { ScriptCache } from '../../../../src/kv/redis/scripts/script-cache.ts';
import { ScriptPool, type ScriptPoolOptions } from '../../../../src/kv/redis/scripts/script-pool.ts';
import { ScriptThread } from '../../../../src/kv/redis/scripts/script-thread.ts';
import { SessionScripts } from '../../../../src/kv/redis/scripts/session-scripts.ts';
import { SharedScripts } from '../../../../src/kv/redis/scripts/shared-scripts.ts';
import { runSteps } from '../../../../src/kv/redis/steps/step.ts';

const WORKER = new URL('../../../../src/kv/redis/scripts/script-worker.ts', import.meta.url);

export const realThreads: ScriptPoolOptions['createThread'] = (data) => new ScriptThread(WORKER, data, console.error);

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
