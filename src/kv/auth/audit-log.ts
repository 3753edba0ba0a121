/** Records admin requests and denials: who, what, from where and the result. Never records a token or a value. */
import type { Clock } from '../../raft/index.js';
import {
  ANONYMOUS,
  type AuditedResult,
  isAdminTarget,
  type Principal,
  type RequestOrigin,
} from '../api/auth/access.js';
import { withoutTokens } from '../api/auth/token.js';
import { ERRORS } from '../api/errors.js';
import type { ApiError } from '../api/result.js';

/**
 * Limits on the denials and rejections logged per window. A source is a valid token, or else an address, together with a
 * reason. Each source has its own limits, so that a flood does not hide the requests of others.
 */
const WINDOW_MS = 10_000;
const MAX_RECORDS_PER_SOURCE = 100;
/** For one admin path and method, or for all other paths together. */
const MAX_RECORDS_PER_PATH = 10;
/** Addresses, unlike tokens, are unlimited. Beyond `repeated` records, only the first one of a source is logged. */
const MAX_RECORDS_WITHOUT_TOKEN = { repeated: 1_000, first: 2_000 };
const MAX_PATH_CHARS = 256;

export type AuditSink = (level: 'info' | 'warn', text: string, fields: object) => void;
export type DenialReason = keyof AuditLog['denials'];

/** Without a valid token, only the id of the one that was sent is known. */
type Subject = Principal | { readonly id: string | null; readonly name: null };

export class AuditLog {
  /** Includes the denials that were not logged. */
  readonly denials = { missing_token: 0, invalid_token: 0, expired_token: 0, permission: 0, unverifiable: 0 };
  readonly #clock: Clock;
  readonly #sink: AuditSink;
  /** The records of this window, by source and by source and path. */
  readonly #logged = new Map<string, number>();
  #loggedWithoutToken = 0;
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
    if (!this.#admit(subject, origin, reason)) return;
    const { status } = ERRORS[code];
    this.#write('warn', 'request denied', { ...describe(subject, origin), status, reason, detail });
  }

  /** Records an admin request that failed for another reason than its token. Omits the detail, which quotes input. */
  rejection(subject: Subject, origin: RequestOrigin, status: number, reason: ApiError['code']): void {
    const isAdmin = hasToken(subject) && subject.allows('admin');
    if (!isAdmin && !this.#admit(subject, origin, reason)) return;
    this.#write('info', 'admin request', { ...describe(subject, origin), status, reason });
  }

  /** Counts a record against the limits. Returns false if it must be suppressed. */
  #admit(subject: Subject, origin: RequestOrigin, reason: string): boolean {
    // Not the id of an invalid token, which a client can vary by inventing tokens.
    const sender = hasToken(subject) ? (subject.id ?? subject.name) : origin.address;
    const isAdmin = isAdminTarget(origin.target);
    const source = `${sender} ${reason} ${isAdmin}`;
    const path = `${source} ${isAdmin ? `${origin.method} ${pathOf(origin)}` : ''}`;
    const [ofSource = 0, ofPath = 0] = [this.#logged.get(source), this.#logged.get(path)];
    const sharedMax = ofSource === 0 ? MAX_RECORDS_WITHOUT_TOKEN.first : MAX_RECORDS_WITHOUT_TOKEN.repeated;
    const isSharedFull = !hasToken(subject) && this.#loggedWithoutToken >= sharedMax;
    if (ofSource >= MAX_RECORDS_PER_SOURCE || ofPath >= MAX_RECORDS_PER_PATH || isSharedFull) {
      this.#suppressed++;
      return false;
    }
    if (this.#logged.size === 0) this.#clock.after(WINDOW_MS, () => this.#endWindow());
    this.#logged.set(source, ofSource + 1).set(path, ofPath + 1);
    if (!hasToken(subject)) this.#loggedWithoutToken++;
    return true;
  }

  #endWindow(): void {
    if (this.#suppressed > 0) this.#write('warn', 'further requests denied', { count: this.#suppressed });
    this.#logged.clear();
    this.#loggedWithoutToken = 0;
    this.#suppressed = 0;
  }

  #write(level: 'info' | 'warn', text: string, fields: object): void {
    this.#sink(level, text, { audit: true, ...JSON.parse(withoutTokens(JSON.stringify(fields))) });
  }
}

const hasToken = (subject: Subject): subject is Principal => subject.name !== null && subject !== ANONYMOUS;

const pathOf = ({ target }: RequestOrigin): string => target.slice(0, MAX_PATH_CHARS).split('?', 1)[0]!;

function describe({ id, name }: Subject, origin: RequestOrigin): object {
  return { token_id: id, token_name: name, address: origin.address, method: origin.method, path: pathOf(origin) };
}
