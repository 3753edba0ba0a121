/** A client of the Redis workload. It sends pipelines as go-redis does, and logs each step. */
import type { SeededRandom } from '../../../../seeded-random.ts';
import { encodeCommand, type Resp, type RespClient } from '../../support/resp-client.ts';
import { type Environment, logEvent } from '../calls.ts';
import { CLOSED, type ListShortener, type Resend, type StepCall, UNEXPECTED, WATCH_CONFLICT } from './calls.ts';
import { databaseAfter, describeStep, isWrite, requestsOf, type Step, select, single } from './pipelines.ts';

const MAX_ATTEMPTS = 3;
/** A node takes 250 ms without input for the end of a pipeline, so one that was sent more slowly is not safe to resend. */
const MAX_SENDING_MS = 200;
/** The errors of docs/redis.md that faults explain. Any other is a violation. */
const RETRYABLE = /^TRYAGAIN /;
const NO_EFFECT = /^(TRYAGAIN|OOM|ERR not applied:) /;
const UNKNOWN_EFFECT = /^ERR (outcome unknown|some keys may remain)/;

export interface RedisLink {
  readonly node: string;
  readonly resp: Pick<RespClient, 'write' | 'next' | 'close'>;
  /** When the node's process last resumed from a pause. Time limits start over then. */
  resumedMs(): number;
}

/** Resolves to null if the node refuses the connection. */
export type Connect = () => Promise<RedisLink | null>;

export type RedisEnvironment = Pick<Environment, 'prefix' | 'now' | 'sleep' | 'log'>;

const fieldOf = (reply: Resp, type: string): string | undefined => (reply as Record<string, string> | null)?.[type];

export class RedisClient {
  /** The database that the connection must have, going by the commands sent. */
  database = 0;
  readonly #name: string;
  readonly #env: RedisEnvironment;
  readonly #random: SeededRandom;
  readonly #connect: Connect;
  readonly #lists: ListShortener;
  #link: RedisLink | null = null;
  #pipelines = 0;
  #steps = 0;
  /** How long it took to send the last pipeline. */
  #sendingMs = 0;

  constructor(name: string, env: RedisEnvironment, random: SeededRandom, connect: Connect, lists: ListShortener) {
    this.#name = name;
    this.#env = env;
    this.#random = random;
    this.#connect = connect;
    this.#lists = lists;
  }

  /** Connects unless it is connected. */
  async open(): Promise<void> {
    this.#link ??= await this.#connect();
  }

  close(): void {
    this.#link?.resp.close();
    this.#link = null;
    this.database = 0;
  }

  /**
   * Sends a pipeline, and sends all of it again if its first step gets a retryable error. Returns the steps of all
   * attempts. Sends nothing without a connection.
   */
  async send(steps: readonly Step[]): Promise<StepCall[]> {
    const calls: StepCall[] = [];
    const { database } = steps[0]!.commands[0]!;
    this.#pipelines++;
    for (let attempt = 1; attempt <= MAX_ATTEMPTS; attempt++) {
      if (database !== this.database) await this.sendOnce([single(select(this.database, database))]);
      const sent = await this.sendOnce(steps);
      calls.push(...sent);
      if (this.#link === null || this.#sendingMs > MAX_SENDING_MS || !RETRYABLE.test(sent[0]!.error ?? '')) break;
      logEvent<Resend>(
        this.#env,
        'resend the pipeline',
        { client: this.#name, node: this.#link.node },
        { kind: 'event' },
      );
      await this.#env.sleep(this.#random.between(8, 100));
    }
    return calls;
  }

  /** Like `send`, with one attempt. The database of the first step must be selected. */
  async sendOnce(steps: readonly Step[]): Promise<StepCall[]> {
    const [env, link] = [this.#env, this.#link];
    if (link === null) return [];
    const callMs = env.now();
    await this.#write(link, steps.flatMap(requestsOf).map(encodeCommand).join(''));
    const hasWrites = steps.some(({ commands }) => commands.some(isWrite));
    const sentMs = env.now();
    this.#sendingMs = sentMs - callMs;
    const calls: StepCall[] = [];
    for (const [index, step] of steps.entries()) {
      const name = `${this.#name}#${++this.#steps} (${describeStep(step)})`;
      const replies = await Promise.all(requestsOf(step).map(() => link.resp.next())).catch(() => null);
      const sinceMs = Math.max(sentMs, link.resumedMs());
      const call: StepCall = {
        name,
        client: this.#name,
        node: link.node,
        callMs,
        returnMs: env.now(),
        ...this.#outcomeOf(step, replies),
        input: { kind: 'step', step, pipeline: this.#pipelines, index, hasWrites, sinceMs },
      };
      env.log(call);
      calls.push(call);
      if (replies === null) this.close();
      else this.database = databaseAfter(step);
    }
    return calls;
  }

  /** Sometimes splits the bytes into packets, also in the middle of a command. */
  async #write({ resp }: RedisLink, bytes: string): Promise<void> {
    const random = this.#random;
    let at = 0;
    while (at < bytes.length - 1 && random.chance(0.3)) {
      const end = random.int(at + 1, bytes.length - 1);
      resp.write(bytes.slice(at, end));
      at = end;
      await this.#env.sleep(random.pick([1, 5, 100]));
    }
    resp.write(bytes.slice(at));
  }

  /** @param replies null if the connection closed before the last one */
  #outcomeOf(step: Step, replies: Resp[] | null): Pick<StepCall, 'outcome' | 'result' | 'error'> {
    if (replies === null) return { outcome: 'unknown', error: CLOSED };
    const reply = replies.at(-1) as Resp;
    if (fieldOf(reply, '*') === '-1') return { outcome: 'rejected', error: WATCH_CONFLICT };
    const error = fieldOf(reply, '-');
    if (error === undefined) {
      const result = step.isBlock ? (reply as Resp[]) : [reply];
      const hasErrors = [...replies, ...result].some((each) => fieldOf(each, '-') !== undefined);
      if (result.length === step.commands.length && !hasErrors)
        return { outcome: 'committed', result: result.map((each, i) => this.#lists.shorten(step.commands[i]!, each)) };
    } else if (NO_EFFECT.test(error)) {
      return { outcome: 'rejected', error };
    } else if (UNKNOWN_EFFECT.test(error)) {
      return { outcome: 'unknown', error };
    }
    return { outcome: 'unknown', error: UNEXPECTED + JSON.stringify(replies) };
  }
}
