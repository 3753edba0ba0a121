/**
 * A write that may have been carried out is not sent again, unless an idempotency key or a revision keeps it from a second effect (F50).
 * The history shows that only where somebody else writes in between. Clients give each such write a value of its own.
 */
import { type HttpRequest, NotSent } from '../../../../src/kv/client/index.js';

export class SentOnce {
  readonly #failed: (what: string) => void;
  readonly #inDoubt = new Set<string>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  sent({ method, url, headers, body }: HttpRequest, answer: Promise<unknown>): void {
    if (method !== 'PUT' || 'Idempotency-Key' in headers || (headers['If-Match'] ?? '*') !== '*') return;
    const write = `${new URL(url).pathname} ${Buffer.from(body ?? [])}`;
    if (this.#inDoubt.has(write))
      this.#failed(`sent once: a client repeats what may have been carried out: ${write.slice(0, 60)}`);
    answer.catch((error: unknown) => {
      if (!(error instanceof NotSent)) this.#inDoubt.add(write);
    });
  }
}
