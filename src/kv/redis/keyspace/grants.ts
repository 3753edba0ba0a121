/** Finds the part of the key space that a token may use. */
import { type Access, type Principal, permits, type Requirement } from '../../api/auth/access.ts';
import { rangeOf } from '../../api/data/key-range.ts';
import type { KeyRange } from '../../api/index.ts';
import { type Bytes, toBuffer } from '../protocol/reply.ts';

export const prefixRange = (prefix: Bytes): KeyRange => rangeOf({ kind: 'prefix', bytes: toBuffer(prefix) });

/** Returns the prefixes of the names that begin with `within` and are granted. They are sorted and do not overlap. */
export function grantedPrefixes(principal: Principal | null, access: Access, within: Bytes): Bytes[] {
  const granted = (principal?.grants ?? [])
    .filter((grant) => permits(grant.access, access))
    .map(({ prefix, prefix_encoding }) => Buffer.from(prefix, prefix_encoding).toString('latin1'));
  if (granted.some((prefix) => within.startsWith(prefix))) return [within];
  const outermost: Bytes[] = [];
  for (const prefix of granted.filter((prefix) => prefix.startsWith(within)).sort())
    if (outermost.length === 0 || !prefix.startsWith(outermost.at(-1)!)) outermost.push(prefix);
  return outermost;
}

/** Returns what the token needs for the names. Many names usually lie within one grant, which takes a single check. */
export function requirementsFor(principal: Principal | null, access: Access, names: readonly Bytes[]): Requirement[] {
  if (names.length > 2) {
    let [first, last] = [names[0]!, names[0]!];
    for (const name of names) {
      if (name < first) first = name;
      else if (name > last) last = name;
    }
    const span = { access, keys: { start: toBuffer(first), end: toBuffer(`${last}\0`) } };
    if (principal?.allows(span)) return [span];
  }
  return names.map((name) => ({ access, keys: toBuffer(name) }));
}
