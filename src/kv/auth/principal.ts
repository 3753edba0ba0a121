/** Decides what a set of roles allows. Keys are compared as decoded bytes, whatever their encoding in a request. */
import { type Grant, type KeyUse, type Limits, type Principal, permits, type Requirement } from '../api/auth/access.ts';
import { containsRange, rangeOf } from '../api/data/key-range.ts';
import type { KeyRange } from '../api/index.ts';

export const BUILT_IN_ROLES = new Map<string, readonly Grant[]>([
  ['admin', [{ prefix: '', access: 'readwrite' }]],
  ['monitor', []],
  ['backup', []],
]);

const rangeOfGrant = ({ prefix, prefix_encoding }: Grant): KeyRange =>
  rangeOf({ kind: 'prefix', bytes: Buffer.from(prefix, prefix_encoding) });

/** True if the key, or the whole range, lies within one grant's range. Adjacent grants are not combined. */
function contains(range: KeyRange, keys: Buffer | KeyRange): boolean {
  if (!Buffer.isBuffer(keys)) return containsRange(range, keys);
  return keys.compare(range.start) >= 0 && (range.end === null || keys.compare(range.end) < 0);
}

/** Sorts the ranges of prefixes, which are nested or disjoint, and keeps only the outermost. */
function outermost(ranges: readonly KeyRange[]): KeyRange[] {
  const kept: KeyRange[] = [];
  for (const range of ranges.toSorted((a, b) => a.start.compare(b.start))) {
    if (kept.length === 0 || !contains(kept.at(-1)!, range)) kept.push(range);
  }
  return kept;
}

/** Tests sorted ranges by binary search: a batch checks a thousand keys, and a token can have thousands of grants. */
function anyContains(ranges: readonly KeyRange[], keys: Buffer | KeyRange): boolean {
  const start = Buffer.isBuffer(keys) ? keys : keys.start;
  let [low, high] = [0, ranges.length];
  while (high - low > 1) {
    const middle = (low + high) >>> 1;
    if (ranges[middle]!.start.compare(start) <= 0) low = middle;
    else high = middle;
  }
  return high > 0 && contains(ranges[low]!, keys);
}

/** A role's grants as sorted, disjoint key ranges, shared by all of its tokens. */
export class Role {
  readonly grants: readonly Grant[];
  readonly read: readonly KeyRange[];
  readonly readwrite: readonly KeyRange[];
  readonly append: readonly KeyRange[];
  readonly readLog: readonly KeyRange[];
  readonly limits: Limits;

  constructor(grants: readonly Grant[], limits: Limits = {}) {
    this.limits = limits;
    this.grants = grants;
    const rangesFor = (use: KeyUse): KeyRange[] =>
      outermost(grants.filter(({ access }) => permits(access, use)).map(rangeOfGrant));
    this.read = rangesFor('read');
    this.readwrite = rangesFor('readwrite');
    this.append = rangesFor('append');
    this.readLog = rangesFor('readLog');
  }
}

/** @param stored the roles other than the built-in ones */
export function createPrincipal(
  identity: Omit<Principal, 'grants' | 'limits' | 'allows'>,
  stored?: ReadonlyMap<string, Role>,
): Principal {
  const roles = identity.roles.map((name) => stored?.get(name) ?? new Role(BUILT_IN_ROLES.get(name) ?? []));
  const admin = identity.roles.includes('admin');
  const permissions = {
    authenticated: true,
    grants: roles.some(({ grants }) => grants.length > 0),
    keys: roles.some(({ read }) => read.length > 0),
    writes: roles.some(({ readwrite }) => readwrite.length > 0),
    monitor: admin || identity.roles.includes('monitor'),
    // Release 0.3.0 let users define a role of this name. Its tokens must not gain access to all data by an upgrade.
    backup: admin || (identity.roles.includes('backup') && !stored?.has('backup')),
    admin,
  };
  return {
    ...identity,
    grants: roles.flatMap(({ grants }) => grants),
    limits: lowestLimits(roles),
    allows: (required: Requirement) =>
      typeof required === 'string'
        ? permissions[required]
        : roles.some((role) => anyContains(role[required.access], required.keys)),
  };
}

/** The lowest value applies, so that a role without grants can be added to a token to limit it. */
function lowestLimits(roles: readonly Role[]): Limits {
  const lowest: Record<string, number> = {};
  for (const [name, value] of roles.flatMap(({ limits }) => Object.entries(limits))) {
    lowest[name] = Math.min(value, lowest[name] ?? value);
  }
  return lowest;
}

const ACTIONS: Readonly<Record<KeyUse, string>> = {
  read: 'read the key',
  readwrite: 'write the key',
  append: 'append to the log',
  readLog: 'read the log',
};

/** Explains an unmet requirement. Mentions only what the caller has sent. */
export function describeUnmet(required: Requirement): string {
  if (required === 'keys' || required === 'grants') return 'the token has no access to keys';
  if (required === 'writes') return 'the token may not write any key';
  if (required === 'backup') return 'this request needs the admin role or the built-in backup role';
  if (typeof required === 'string') return `this request needs the ${required} role`;
  return Buffer.isBuffer(required.keys)
    ? `the token may not ${ACTIONS[required.access]} ${JSON.stringify(required.keys.toString('utf8', 0, 100))}`
    : `the token may not ${required.access === 'read' ? 'read' : 'write'} all of the requested keys; use a prefix that it is granted`;
}
