/** Records admin requests and denials: who, what, from where and the result. Never records a token or a value. */
import type { Clock } from '../../raft/index.js';
import type { AuditedResult, RequestOrigin } from '../api/access.js';
import { ERRORS } from '../api/errors.js';
import type { ApiError } from '../api/result.js';
import { withoutTokens } from '../api/token.js';

/** Limits on the denials logged per window. The one per source keeps a single client from hiding the others. */
const WINDOW_MS = 10_000;
const DENIALS_MAX = 100;
const DENIALS_PER_SOURCE_MAX = 10;
const PATH_CHARS_MAX = 256;

export type AuditSink = (level: 'info' | 'warn', text: string, fields: object) => void;
export type DenialReason = keyof AuditLog['denials'];

/** As far as it is known. */
interface Subject {
  readonly id: string | null;
  readonly name: string | null;
}

export class AuditLog {
  /** Includes the denials that were not logged. */
  readonly denials = { missing_token: 0, invalid_token: 0, expired_token: 0, permission: 0, unverifiable: 0 };
  readonly #clock: Clock;
  readonly #sink: AuditSink;
  readonly #loggedBySource = new Map<string, number>();
  #logged = 0;
  #suppressed = 0;

  constructor(clock: Clock, sink: AuditSink) {
    this.#clock = clock;
    this.#sink = sink;
  }

  request(subject: Subject, origin: RequestOrigin, result: AuditedResult): void {
    this.#write('info', 'admin request', { ...describe(subject, origin), ...result });
  }

  denial(subject: Subject, origin: RequestOrigin, reason: DenialReason, { code, detail }: ApiError): void {
    this.denials[reason]++;
    // Not the id, which a client can vary by inventing tokens.
    const source = `${origin.address} ${subject.name} ${reason}`;
    const count = this.#loggedBySource.get(source) ?? 0;
    if (count >= DENIALS_PER_SOURCE_MAX || this.#logged >= DENIALS_MAX) {
      this.#suppressed++;
      return;
    }
    this.#loggedBySource.set(source, count + 1);
    if (this.#logged++ === 0) this.#clock.after(WINDOW_MS, () => this.#endWindow());
    const { status } = ERRORS[code];
    this.#write('warn', 'request denied', { ...describe(subject, origin), status, reason, detail });
  }

  #endWindow(): void {
    if (this.#suppressed > 0) this.#write('warn', 'further requests denied', { count: this.#suppressed });
    this.#loggedBySource.clear();
    this.#logged = 0;
    this.#suppressed = 0;
  }

  #write(level: 'info' | 'warn', text: string, fields: object): void {
    this.#sink(level, text, { audit: true, ...JSON.parse(withoutTokens(JSON.stringify(fields))) });
  }
}

function describe({ id, name }: Subject, { address, method, target }: RequestOrigin): object {
  const path = target.split('?', 1)[0]!.slice(0, PATH_CHARS_MAX);
  return { token_id: id, token_name: name, address, method, path };
}
