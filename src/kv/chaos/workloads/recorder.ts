/** Records a client's operations on single keys, with their outcomes, in its workload's history. */
import { OutcomeUnknown, QuorateError } from '../../client/index.ts';
import type { Answer, Invocation } from '../checker/history.ts';
import { trace } from '../support/tracing.ts';
import { type Origin, REJECTIONS } from './calls.ts';
import type { WorkloadContext } from './workload.ts';

export type Attempt =
  | { readonly kind: 'answer'; readonly answer: Answer }
  | { readonly kind: 'failed'; readonly reason: string }
  | { readonly kind: 'unknown'; readonly reason: string };

const answered = (answer: Answer): Attempt => ({ kind: 'answer', answer });

export class Recorder {
  readonly name: string;
  readonly #context: WorkloadContext;

  constructor(name: string, context: WorkloadContext) {
    this.name = name;
    this.#context = context;
  }

  /** Records `operation`, which may make several requests, as one history entry. */
  async recorded(invocation: Omit<Invocation, 'client'>, operation: () => Promise<Attempt>): Promise<Attempt> {
    const { history } = this.#context;
    const id = history.invoke({ client: this.name, ...invocation });
    const origin: Origin = {};
    const attempt = await trace(origin, operation);
    if (attempt.kind === 'answer') history.ok(id, attempt.answer, origin.node);
    else if (attempt.kind === 'failed' || invocation.kind === 'get') history.fail(id, attempt.reason);
    else history.unknown(id, attempt.reason);
    return attempt;
  }

  /** Makes a request and classifies its outcome. Logs an error that no fault explains, for the checker to report. */
  async attempt(request: () => Promise<Answer>): Promise<Attempt> {
    const { now, log } = this.#context;
    const callMs = now();
    try {
      return answered(await request());
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      const { code, detail, problem } = error;
      if (error instanceof OutcomeUnknown) return { kind: 'unknown', reason: detail };
      if (code === 'precondition_failed') {
        const { revision } = problem;
        if (revision === undefined) return answered({ kind: 'precondition_failed' });
        return answered({ kind: 'precondition_failed', revision: revision === null ? null : Number(revision) });
      }
      if (!REJECTIONS.has(code))
        log({
          name: 'a request',
          client: this.name,
          callMs,
          returnMs: now(),
          outcome: 'rejected',
          code,
          error: detail,
        });
      return { kind: 'failed', reason: `${code}: ${detail}` };
    }
  }
}
