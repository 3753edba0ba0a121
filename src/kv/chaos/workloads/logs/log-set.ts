/** The logs of one run, and what its clients have learned about them. */
import { LEVEL_6 } from '../../../../shardctrl/index.ts';
import type { QuorateClient } from '../../../client/index.ts';
import { type Call, call, type Environment } from '../calls.ts';

/** `a` and `b` share a hash tag, so that one branch can append to both. */
export const LOGS = ['a', 'b', 'c'];
/** The log with a consumer that has effects. Only plain trims delete its entries. */
export const CONSUMED = 'a';
/** The only log that loses entries which nobody has read. The history shows the whole of the others. */
export const DELETED = 'b';

export class LogSet {
  readonly env: Environment;
  /** The highest position that a response to an append has shown. */
  readonly lastSeen = new Map(LOGS.map((log) => [log, 0]));
  /** The logs that had an append at feature level 6. An older log whose entries are all gone is not protected. */
  readonly protected = new Set<string>();
  /** Below level 6, a log is ordinary keys, and a node of 0.7.0 does not serve `/v1/logs`. */
  hasLevel6 = false;
  readonly #movingTag: string;

  /** @param movingTag a hash tag, with its braces, whose slot is often moved */
  constructor(env: Environment, movingTag: string) {
    this.env = env;
    this.#movingTag = movingTag;
  }

  tagOf(log: string): string {
    return log === 'c' ? `{${this.env.prefix}c}` : this.#movingTag;
  }

  keyOf(log: string): string {
    return `${this.env.prefix}log-${log}${this.tagOf(log)}`;
  }

  /** The prefix of the keys in which transactions record that they have committed. */
  get receipts(): string {
    return `${this.env.prefix}receipts/`;
  }

  /** An existing cluster can be upgraded during the run. */
  async readLevel(client: QuorateClient): Promise<Call<number>> {
    const run = async (): Promise<number> => (await client.admin.request('GET /v1/limits', {})).level;
    const finished = await call(this.env, 'read the feature level', run);
    this.hasLevel6 ||= (finished.result ?? 0) >= LEVEL_6;
    return finished;
  }
}
