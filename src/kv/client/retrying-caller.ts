/**
 * One call of the client: attempts until an answer, a refusal that no retry can change, or the deadline.
 *
 * The loop is our own although cockatiel is at hand: its policies count attempts on the global clock and timers, while
 * here the deadline, the pauses and their jitter come from injected ports, so that a simulated run repeats exactly; and
 * what may be retried depends on what all attempts so far may have done, not on the last one alone.
 */
import type { ClusterView, ErrorCode } from '../api/index.js';
import { type Attempt, judge } from './attempt-outcome.js';
import { OutcomeUnknown, type Problem, QuorateError } from './errors.js';
import type { HttpRequest, HttpResponse, HttpSend } from './http-send.js';
import type { LeaderDirectory } from './leader-directory.js';
import type { ClientClock, ClientRandom } from './system-ports.js';

/**
 * What protects a call from a second effect when it is sent again after an attempt that may have been carried out.
 * `read`: it has none. `keyed`: an idempotency key. `guarded`: `If-Match` with a revision, which never comes back.
 * `repeatable`: what it asks for is a state, and asking again where it holds changes nothing. `once`: nothing; it is not sent again.
 */
export type Safety = 'read' | 'keyed' | 'guarded' | 'repeatable' | 'once';

export interface Call {
  readonly method: HttpRequest['method'];
  readonly path: string;
  /** Encoded `name=value` pairs, without `timeout`. */
  readonly query: readonly string[];
  readonly headers: Readonly<Record<string, string>>;
  readonly body?: Uint8Array;
  /** null: any node will do. */
  readonly slot: number | null;
  readonly safety: Safety;
  readonly idempotencyKey: string | null;
  readonly timeoutMs: number;
  /** False: the path answers at once, and no `?timeout=` is sent along. */
  readonly waits: boolean;
  /** A node has to ask others a lot: where the first attempt has not brought it, the next one has all the time that is left. */
  readonly takesLong?: boolean;
}

export interface CallerPorts {
  readonly send: HttpSend;
  readonly clock: ClientClock;
  readonly random: ClientRandom;
  readonly directory: LeaderDirectory;
  /** Give up once every node has refused the connection twice in a row. */
  readonly failFast: boolean;
}

const BACKOFF_MS = { first: 20, max: 1_000 } as const;
/**
 * An attempt at a node that hangs must leave time for other nodes. Where none of them has answered in that time, it may be the line:
 * an answer of some megabytes takes as long as it takes, and so the next round has twice the time.
 */
const ATTEMPT_MS = { min: 2_500, max: 10_000 } as const;
const ATTEMPTS_PER_CALL = 3;
/** What failed after so much of its time was cut off: timers may end some milliseconds too early. */
const CUT_OFF = 0.9;
/** The server's deadline lies before ours, so that its answer, not our timeout, ends a slow attempt. */
const ANSWER_MARGIN_MS = 250;
const SERVER_TIMEOUT_MS_MAX = 60_000;
/** After that many answers of 500 another attempt promises nothing. */
const LASTING_FAILURES_MAX = 3;
const REFRESH_TIMEOUT_MS = 3_000;
/**
 * Deadlines go by the monotonic clock, which stands still while the machine sleeps; idempotency records do not wait for it. Where the wall clock was
 * set ahead it looks the same. Where only the process stands still that clock goes on, and is found far beyond the deadline.
 */
const STOOD_STILL_MS_MAX = 60_000;

/** What all attempts of one call have come to. */
interface Course {
  readonly endMs: number;
  /** How far the two clocks were apart when it began. */
  readonly apartMs: number;
  /** What a node has for one attempt, the way there and back included. */
  readonly attemptMs: number;
  avoid: string | null;
  /** An attempt that may have been carried out. */
  uncertain: Problem | null;
  /** What a node said last: it knows why, while an attempt that nobody answered, or that the deadline cut short, does not. */
  said: Problem | null;
  /** How the last attempt ended, if not well. */
  last: Problem | null;
  lasting: number;
  attempts: number;
  /** Attempts cut off for taking too long. */
  cutOff: number;
  /** Connections refused in a row. */
  refusals: number;
  /** Of the attempts so far that were answered. */
  slowestMs: number;
}

type Times = Pick<HttpRequest, 'timeoutMs' | 'connectMs'>;

/**
 * The refusals that an idempotency record gives again, so that they speak for every earlier attempt too. Not any 404: a proxy says that of itself
 * while no node is behind it.
 */
const RECORDED: ReadonlySet<ErrorCode> = new Set<ErrorCode>(['key_not_found', 'precondition_failed']);

/** Wall time minus monotonic time. Grows when the host is suspended. */
const wallOffsetMs = (clock: ClientClock): number => clock.wallMs() - clock.monotonicMs();

export class RetryingCaller {
  readonly #ports: CallerPorts;
  #refreshing = false;

  constructor(ports: CallerPorts) {
    this.#ports = ports;
  }

  /**
   * Resolves with an answer of 2xx or 304.
   * @throws QuorateError refused, or not carried out by the deadline
   * @throws OutcomeUnknown a write that may have been carried out
   */
  async call(call: Call): Promise<HttpResponse> {
    const { clock, directory } = this.#ports;
    const endMs = clock.monotonicMs() + call.timeoutMs;
    const shareMs = Math.max(ATTEMPT_MS.min, Math.min(ATTEMPT_MS.max, call.timeoutMs / ATTEMPTS_PER_CALL));
    const attemptMs = call.safety === 'once' ? call.timeoutMs : shareMs;
    const course: Course = {
      endMs,
      apartMs: wallOffsetMs(clock),
      attemptMs,
      avoid: null,
      uncertain: null,
      said: null,
      last: null,
      lasting: 0,
      attempts: 0,
      cutOff: 0,
      refusals: 0,
      slowestMs: 0,
    };
    const sameTarget = this.#target(call, Math.min(attemptMs, call.timeoutMs));
    for (;;) {
      const leftMs = course.endMs - clock.monotonicMs();
      const rounds = 2 ** Math.floor(course.cutOff / directory.size);
      // What is sent only once may take all the time there is, but not to reach a node that is not there: others are.
      const whole = call.safety === 'once' || (call.takesLong === true && (course.cutOff > 0 || course.said !== null));
      const times = {
        timeoutMs: whole ? leftMs : Math.min(leftMs, attemptMs * rounds),
        connectMs: Math.min(leftMs, shareMs * rounds),
      };
      const target = whole ? this.#target(call, leftMs) : sameTarget;
      const attempt = await this.#attempt(call, target, course.avoid, times);
      const tookMs = clock.monotonicMs() - (course.endMs - leftMs);
      if (attempt.kind === 'answer') course.slowestMs = Math.max(course.slowestMs, tookMs);
      else if (tookMs >= CUT_OFF * shareMs * rounds) course.cutOff++;
      const pauseMs = this.#next(call, course, attempt);
      if (pauseMs === null) {
        if (attempt.kind !== 'answer') throw new Error('invariant: only an answer ends a call well');
        return attempt.response;
      }
      await new Promise<void>((resolve) => clock.after(pauseMs, resolve));
      this.#endIfTooLate(call, course);
    }
  }

  /** A pause may have lasted longer than it was meant to: the machine slept, or the process alone stood still (a container that was paused, a debugger). */
  #endIfTooLate(call: Call, course: Course): void {
    const { last, uncertain } = course;
    if (last === null) throw new Error('invariant: only what has failed is followed by a pause');
    if (this.#ports.clock.monotonicMs() >= course.endMs) throw this.#end(call, course, course.said ?? last);
    if (call.safety === 'keyed' && uncertain !== null && this.#stoodStill(course))
      throw this.#unknown(call, course, uncertain);
  }

  /** So long that an idempotency key may protect the call no more from a second effect, nor the caller who would repeat it. */
  #stoodStill({ apartMs: beforeMs, endMs }: Course): boolean {
    const { clock } = this.#ports;
    const sleptMs = wallOffsetMs(clock) - beforeMs;
    return Math.max(sleptMs, clock.monotonicMs() - endMs) > STOOD_STILL_MS_MAX;
  }

  /** The same for every attempt under an idempotency key: the query is part of what it stands for. */
  #target(call: Call, attemptMs: number): string {
    const serverMs = Math.min(SERVER_TIMEOUT_MS_MAX, Math.max(attemptMs - ANSWER_MARGIN_MS, attemptMs / 2));
    const timeout = call.waits ? [`timeout=${Math.max(1, Math.round(serverMs))}ms`] : [];
    const query = [...call.query, ...timeout];
    return `${call.path}?${query.join('&')}`;
  }

  async #attempt(call: Call, target: string, avoid: string | null, times: Times): Promise<Attempt> {
    const { directory, send } = this.#ports;
    const base = directory.pick(call.slot, avoid);
    const { method, headers, body } = call;
    try {
      const response = await send({
        method,
        url: base + target,
        headers,
        ...times,
        ...(body === undefined ? {} : { body }),
      });
      return { kind: 'answer', base, response };
    } catch (error) {
      return { kind: 'failure', base, error };
    }
  }

  /** null: done. Otherwise how long to wait before the next attempt; throws where there is none. */
  #next(call: Call, course: Course, attempt: Attempt): number | null {
    const verdict = judge(attempt);
    this.#note(call, attempt);
    course.attempts++;
    if (verdict.kind !== 'done') {
      course.last = verdict.problem;
      if (attempt.kind === 'answer') course.said = verdict.problem;
    }
    switch (verdict.kind) {
      case 'done':
        return null;
      case 'refused': {
        const spoken = call.safety === 'keyed' && RECORDED.has(verdict.problem.code);
        if (course.uncertain !== null && !spoken) throw this.#unknown(call, course, verdict.problem);
        throw new QuorateError(verdict.problem);
      }
      case 'definite': {
        course.avoid = attempt.base;
        const { shard, leader } = verdict.problem;
        if (shard !== undefined && leader !== undefined) this.#ports.directory.hint(shard, leader);
        if (shard !== undefined && call.slot !== null) this.#ports.directory.owner(call.slot, shard);
        if (this.#nobodyThere(course, attempt)) throw this.#end(call, course, verdict.problem);
        return this.#pause(call, course, verdict.problem, verdict.retryAfterMs);
      }
      case 'uncertain':
        course.avoid = attempt.base;
        // A read has no outcome to be unsure of.
        if (call.safety !== 'read') course.uncertain ??= verdict.problem;
        if (call.safety === 'once') throw this.#unknown(call, course, verdict.problem);
        if (verdict.lasting && ++course.lasting >= LASTING_FAILURES_MAX) throw this.#end(call, course, verdict.problem);
        return this.#pause(call, course, verdict.problem, null);
    }
  }

  #nobodyThere(course: Course, attempt: Attempt): boolean {
    const { failFast, directory } = this.#ports;
    course.refusals = attempt.kind === 'failure' ? course.refusals + 1 : 0;
    return failFast && course.refusals >= 2 * directory.size;
  }

  /** Exponential with jitter; at least what the server asked for. Throws where the deadline comes first. */
  #pause(call: Call, course: Course, problem: Problem, askedMs: number | null): number {
    const { clock, random } = this.#ports;
    const ceilingMs = Math.min(BACKOFF_MS.max, BACKOFF_MS.first * 2 ** Math.min(course.attempts, 16));
    const pauseMs = Math.max(askedMs ?? 0, ceilingMs * (0.5 + 0.5 * random.next()));
    // A write that certainly was not carried out is not sent once more, only to be cut off: nobody would know then.
    const neededMs = call.safety === 'read' ? 0 : Math.min(2 * course.slowestMs, course.attemptMs);
    if (clock.monotonicMs() + pauseMs + neededMs >= course.endMs) {
      throw this.#end(call, course, course.said ?? problem);
    }
    return pauseMs;
  }

  #end(call: Call, course: Course, last: Problem): QuorateError {
    if (course.uncertain !== null) return this.#unknown(call, course, last);
    // A gateway's or a node's 504 to a read: there is no outcome to know, only no answer.
    const code = last.code === 'outcome_unknown' ? 'unavailable' : last.code;
    return new QuorateError({ ...last, code });
  }

  #unknown(call: Call, course: Course, last: Problem): OutcomeUnknown {
    const first = course.uncertain ?? last;
    const since = first === last ? '' : `; at last: ${last.detail}`;
    const detail = `it may or may not have been carried out: ${first.detail}${since}`;
    return this.#stoodStill(course)
      ? new OutcomeUnknown(
          `${detail}; meanwhile this machine slept or the program stood still, too long to send it again`,
          null,
        )
      : new OutcomeUnknown(detail, call.idempotencyKey);
  }

  /** Keeps what the attempt tells about the cluster. */
  #note(call: Call, attempt: Attempt): void {
    const { directory } = this.#ports;
    const { base } = attempt;
    if (attempt.kind === 'failure') directory.failed(base, call.slot, true);
    else {
      const { status, headers } = attempt.response;
      const epoch = /^\d{1,15}$/.exec(headers['x-quorate-epoch'] ?? '');
      directory.answered(base, epoch === null ? null : Number(epoch[0]));
      const shard = headers['x-quorate-shard'];
      if (shard !== undefined && call.slot !== null) directory.owner(call.slot, shard);
      if (status === 421 || status >= 503) directory.failed(base, call.slot, false);
    }
    if (!this.#refreshing && directory.takeRefresh()) void this.#refresh();
  }

  /** In the background: nobody waits for it, and it fails silently, since all it brings is a shorter way. */
  async #refresh(): Promise<void> {
    this.#refreshing = true;
    const { directory, send } = this.#ports;
    const base = directory.pick(null, null);
    try {
      const url = `${base}/v1/cluster`;
      const response = await send({ method: 'GET', url, headers: {}, timeoutMs: REFRESH_TIMEOUT_MS });
      if (response.status === 200) directory.learn(JSON.parse(response.body.toString('utf8')) as ClusterView);
    } catch {
      directory.failed(base, null, true);
    } finally {
      this.#refreshing = false;
    }
  }
}
