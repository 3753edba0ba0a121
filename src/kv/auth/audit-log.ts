/** Records admin requests, denials and writes: who, what, from where and the result. Never a token or a value. */
import type { Clock } from '../../raft/index.ts';
import {
  ANONYMOUS,
  type AuditedResult,
  isAdminTarget,
  type Principal,
  type RequestOrigin,
} from '../api/auth/access.ts';
import type { AuditedWrite } from '../api/auth/audited-write.ts';
import { withoutTokens } from '../api/auth/token.ts';
import { ERRORS } from '../api/errors.ts';
import type { ApiError } from '../api/result.ts';
import { encodedKey } from '../api/text/key-json.ts';

/**
 * Limits on the denials and rejections logged per window. A source is a valid token, or else an address, together with a
 * reason. Each source has its own limits, so that a flood does not hide the requests of others.
 */
const WINDOW_MS = 10_000;
const MAX_RECORDS_PER_SOURCE = 100;
/** A source's limit for each admin path and method. All other paths share one such limit. */
const MAX_RECORDS_PER_PATH = 10;
/**
 * Limits for all sources without a valid token together, because an attacker can use any number of addresses. After
 * `repeated` records in a window, only the first record of each source is logged, up to a total of `first`.
 */
const MAX_RECORDS_WITHOUT_TOKEN = { repeated: 1_000, first: 2_000 };
const MAX_PATH_CHARS = 256;

/** `always` is `info`, but is written whatever the node's log level is. */
type AuditLevel = 'info' | 'warn' | 'always';
export type AuditSink = (level: AuditLevel, text: string, fields: object) => void;
export type DenialReason = keyof AuditLog['denials'];

/** The sender of a request. If its token is invalid, at most the token's id is known. */
type Subject = Principal | { readonly id: string | null; readonly name: null };

export class AuditLog {
  /** Counts denials by reason, including those that the limits kept out of the log. */
  readonly denials = { missing_token: 0, invalid_token: 0, expired_token: 0, permission: 0, unverifiable: 0 };
  /** Counts the records of writes by outcome. */
  readonly writes = { applied: 0, unknown: 0 };
  readonly #clock: Clock;
  readonly #sink: AuditSink;
  /** The number of records logged in this window, for each source and for each pair of source and path. */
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

  /** Records a change of a key. No limit applies, because a client could otherwise hide one write behind many. */
  change(subject: Subject, origin: RequestOrigin, { operation, key, revision }: AuditedWrite): void {
    const outcome = revision === null ? 'unknown' : 'applied';
    this.writes[outcome]++;
    const fields = { operation, ...encodedKey(key), outcome, revision: revision === null ? null : String(revision) };
    this.#write('always', 'key written', { ...describe(subject, origin), ...fields });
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
    // Invalid tokens are counted by address. Otherwise a client could evade the limits by inventing tokens.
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

  #write(level: AuditLevel, text: string, fields: object): void {
    this.#sink(level, text, { audit: true, ...JSON.parse(withoutTokens(JSON.stringify(fields))) });
  }
}

const hasToken = (subject: Subject): subject is Principal => subject.name !== null && subject !== ANONYMOUS;

const pathOf = ({ target }: RequestOrigin): string => target.slice(0, MAX_PATH_CHARS).split('?', 1)[0]!;

function describe({ id, name }: Subject, origin: RequestOrigin): object {
  return { token_id: id, token_name: name, address: origin.address, method: origin.method, path: pathOf(origin) };
}
