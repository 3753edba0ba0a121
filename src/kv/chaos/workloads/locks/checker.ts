/**
 * Checks that locks have one holder at a time, are granted in order of arrival, and have fencing tokens that only rise,
 * both in real time and at a guarded key, and that no write to a lock's key breaks it.
 */
import { type Call, type CheckEnvironment, type Checker, checkErrorCode, evidenceOf } from '../calls.ts';

/** Each grant is compared with this many earlier ones. */
export const GRANTS_KEPT = 32;

/** Identifies a grant in the history. */
export interface Holder {
  readonly key: string;
  readonly token: string;
}

export interface Granted extends Holder {
  readonly kind: 'event';
  /** The request was sent after this. */
  readonly calledMs: number;
  /** The lease had its place in the queue, or the lock, before this. */
  readonly queuedMs: number;
}

/** The result is the token that the write has replaced, or null if the lock was not held. */
export interface GuardedWrite extends Holder {
  readonly kind: 'guarded write';
}

/** Follows a sign that the holder has lost its lock. The result is true if its lease is still live. */
export interface Inspection extends Holder {
  readonly kind: 'inspection';
  /** The token of a second holder. Without one, the sign was a rejected guarded write. */
  readonly next: string | undefined;
}

/** A write to the lock's own key. The result is true if it was applied. */
export interface StrayWrite extends Holder {
  readonly kind: 'stray write';
}

/**
 * A part of a long turn.
 *
 * - `acquire` returns the fencing token, or null if another lease holds the lock.
 * - `confirm` is the same request from the holder.
 * - `event` marks the end of a turn, before the release is sent.
 */
export interface LongTurn {
  readonly kind: 'acquire' | 'confirm' | 'event' | 'other';
  readonly lock: string;
}

interface LoggedGrant extends Granted {
  readonly call: Call;
  /** The grant with the highest token among the earlier ones of its lock. */
  readonly highestBefore: LoggedGrant | undefined;
}

const isBelow = (a: Holder, b: Holder): boolean => BigInt(a.token) < BigInt(b.token);

/** Returns the grant with the highest token, up to and including `grant`. */
const highestUntil = (grant: LoggedGrant | undefined): LoggedGrant | undefined =>
  grant?.highestBefore && isBelow(grant, grant.highestBefore) ? grant.highestBefore : grant;

export function locksChecker(env: CheckEnvironment): Checker {
  const grantsByKey = new Map<string, LoggedGrant[]>();
  /** By lock and token. */
  const writes = new Map<string, Call>();
  /** By lock, the acquisition that began the latest long turn, and whether that turn still lasts. */
  const longTurns = new Map<string, { readonly call: Call; isHeld: boolean }>();
  const writeOf = (key: string, token: string) => writes.get(`${key} ${token}`);
  const grantOf = (key: string, token?: string) => grantsByKey.get(key)?.findLast((each) => each.token === token)?.call;

  function compare(first: LoggedGrant, second: LoggedGrant): void {
    const [{ key, token }, next] = [first, second.token];
    const fail = (violation: string) => env.fail(violation, [first.call, second.call]);
    if (token === next) fail(`the fencing token of ${key} was ${token} twice`);
    if (second.queuedMs < first.calledMs)
      fail(`${key} was granted out of order: token ${token} was requested after token ${next} had its place`);
  }

  function observeGrant(call: Call, granted: Granted): void {
    const { key, token, calledMs } = granted;
    const grants = grantsByKey.getOrInsert(key, []);
    const grant = { ...granted, call, highestBefore: highestUntil(grants.at(-1)) };
    const earlier = highestUntil(grants.findLast((other) => other.call.returnMs < calledMs));
    if (BigInt(token) <= BigInt(earlier?.token ?? 0))
      env.fail(
        `the fencing token of ${key} went from ${earlier?.token ?? 0} to ${token}`,
        evidenceOf([earlier?.call, call]),
      );
    for (const other of grants.slice(-GRANTS_KEPT)) {
      if (isBelow(other, grant)) compare(other, grant);
      else compare(grant, other);
    }
    grants.push(grant);
  }

  function observeWrite(call: Call, { key, token }: GuardedWrite): void {
    const replaced = call.result;
    if (typeof replaced === 'string' && BigInt(token) <= BigInt(replaced)) {
      const evidence = evidenceOf([grantOf(key, token), grantOf(key, replaced), writeOf(key, replaced), call]);
      env.fail(`${key}/resource was written with fencing token ${token} after ${replaced}`, evidence);
    }
    writes.set(`${key} ${token}`, call);
  }

  function reportLiveLease(call: Call, { key, token, next }: Inspection): void {
    const sign = next === undefined ? 'a guarded write was rejected' : `a second holder got token ${next}`;
    const evidence = [grantOf(key, token), next === undefined ? writeOf(key, token) : grantOf(key, next), call];
    env.fail(`${sign} while token ${token} held ${key} with a live lease`, evidenceOf(evidence));
  }

  /**
   * The lease of a long turn outlasts every fault, so nothing excuses the loss of the lock. Calls are logged when they
   * return, so the holder is known from its acquisition until the event that ends its turn.
   */
  function observeLongTurn(call: Call, { kind, lock }: LongTurn): void {
    const { client, result: token } = call;
    const turn = longTurns.get(lock);
    const isGrant = kind === 'acquire' && typeof token === 'string';
    if (isGrant) longTurns.set(lock, { call, isHeld: true });
    if (turn === undefined) return;
    const { client: holder, result: heldToken } = turn.call;
    const fail = (violation: string) => env.fail(violation, [turn.call, call]);
    if (isGrant && turn.isHeld) fail(`the lock ${lock} was granted to ${client} while ${holder} held it`);
    else if (isGrant && BigInt(token) <= BigInt(heldToken as string))
      fail(`the fencing token of ${lock} went from ${heldToken} to ${token}`);
    if (!turn.isHeld || client !== holder) return;
    if (kind === 'event') turn.isHeld = false;
    if (kind === 'confirm' && token !== undefined && token !== heldToken)
      fail(`${client} lost the lock ${lock} without releasing it`);
  }

  return {
    observe(call: Call<unknown, Granted | GuardedWrite | Inspection | StrayWrite | LongTurn>) {
      const { input, result } = call;
      checkErrorCode(env, call, input?.kind === 'stray write' ? ['lock_held', 'precondition_failed'] : []);
      if (input !== undefined && 'lock' in input) return observeLongTurn(call, input);
      if (input?.kind === 'stray write' && result)
        env.fail(
          `a write to the key of ${input.key} broke the lock with token ${input.token}`,
          evidenceOf([grantOf(input.key, input.token), call]),
        );
      if (input?.kind === 'event') observeGrant(call, input);
      if (input?.kind === 'guarded write') observeWrite(call, input);
      if (input?.kind === 'inspection' && result) reportLiveLease(call, input);
    },
    finish() {},
  };
}
