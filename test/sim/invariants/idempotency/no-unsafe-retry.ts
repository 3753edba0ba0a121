/**
 * Checks that the client does not retry a write with an unknown outcome unless an idempotency key or a revision
 * condition makes that safe. Writes are identified by their unique values.
 */
import { type HttpRequest, NotSent } from '../../../../src/kv/client/index.ts';

export class NoUnsafeRetry {
  readonly #failed: (what: string) => void;
  readonly #inDoubt = new Set<string>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  sent({ method, url, headers, body }: HttpRequest, result: Promise<unknown>): void {
    if (method !== 'PUT' || url.includes('/v1/admin/')) return;
    if ('Idempotency-Key' in headers || (headers['If-Match'] ?? '*') !== '*') return;
    const write = `${new URL(url).pathname} ${Buffer.from(body ?? [])}`;
    if (this.#inDoubt.has(write))
      this.#failed(`unsafe retry of a write with an unknown outcome: ${write.slice(0, 60)}`);
    result.catch((error: unknown) => {
      if (!(error instanceof NotSent)) this.#inDoubt.add(write);
    });
  }
}
