/** Converts the time of a Redis server to that of the destination, so that a wrong clock on either changes no TTL. */
import { accepted, type RedisCommand, type RedisConnection, type RedisReply } from './redis-connection.ts';

const TIME: RedisCommand = ['TIME'];
/** The offset is measured again once the source's clock has moved this far, which includes being set. */
const OFFSET_AGE_MS = 5_000;
/** A measurement that takes longer than this is repeated, up to `MAX_SAMPLES` times. */
const SAMPLE_MS = 20;
const MAX_SAMPLES = 5;
/** Both sides round to milliseconds, and the destination's time is an estimate of several clocks. */
const TOLERANCE_MS = 10;

function unixMsOf(reply: RedisReply | undefined): number {
  const [seconds, microseconds] = accepted<Buffer[]>(TIME, reply);
  return Number(String(seconds)) * 1_000 + Math.floor(Number(String(microseconds)) / 1_000);
}

export class SourceClock {
  readonly #source: RedisConnection;
  readonly #destinationNowMs: () => Promise<number>;
  /** If the source does not permit TIME, this machine's clock stands in for its own. */
  #hasTime = false;
  #offsetMs = 0;
  #measuredAtMs = 0;
  /** Concurrent reads share one measurement. */
  #measuring: Promise<void> | null = null;

  constructor(source: RedisConnection, destinationNowMs: () => Promise<number>) {
    this.#source = source;
    this.#destinationNowMs = destinationNowMs;
  }

  /** Measures the offset. Clocks that agree within the error get none, so that expiry times are copied exactly. */
  async synchronize(): Promise<void> {
    this.#hasTime = !((await this.#source.attempt(TIME)) instanceof Error);
    let bestMs = Number.POSITIVE_INFINITY;
    for (let sample = 0; sample < MAX_SAMPLES && bestMs > SAMPLE_MS; sample++) {
      const [beforeMs, destinationMs, afterMs] = [
        await this.#nowMs(),
        await this.#destinationNowMs(),
        await this.#nowMs(),
      ];
      const tookMs = Math.abs(afterMs - beforeMs);
      if (tookMs >= bestMs) continue;
      const offsetMs = Math.round(destinationMs - (beforeMs + afterMs) / 2);
      this.#offsetMs = Math.abs(offsetMs) <= tookMs / 2 + TOLERANCE_MS ? 0 : offsetMs;
      this.#measuredAtMs = afterMs;
      bestMs = tookMs;
    }
  }

  /** Runs commands at one instant, and returns that instant as Unix time on the destination. */
  async readAtomically(commands: readonly RedisCommand[]): Promise<{ replies: RedisReply[]; atMs: number }> {
    const replies = await this.#source.atomically(this.#hasTime ? [TIME, ...commands] : commands);
    const sourceMs = this.#hasTime ? unixMsOf(replies.shift()) : Date.now();
    if (Math.abs(sourceMs - this.#measuredAtMs) > OFFSET_AGE_MS) {
      this.#measuring ??= this.synchronize().finally(() => {
        this.#measuring = null;
      });
      await this.#measuring;
    }
    return { replies, atMs: sourceMs + this.#offsetMs };
  }

  async #nowMs(): Promise<number> {
    return this.#hasTime ? unixMsOf(await this.#source.attempt(TIME)) : Date.now();
  }
}
