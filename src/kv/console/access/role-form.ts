/** Converts between a role and the texts of its form. */
import type { Grant, Limits, RoleView } from '../../client/index.ts';
import { decodeUtf8, keyText, parseKey } from '../lib/key-text.ts';

const MIB = 1024 * 1024;

/** An empty limit means none. */
export interface RoleForm {
  readonly name: string;
  readonly grants: readonly Pick<Grant, 'prefix' | 'access'>[];
  readonly rate: string;
  readonly inflightMiB: string;
  readonly watches: string;
}

export const prefixText = ({ prefix, prefix_encoding }: Grant): string => keyText(Buffer.from(prefix, prefix_encoding));

export const formOf = ({ name, grants, limits = {} }: Omit<RoleView, 'built_in'>): RoleForm => ({
  name,
  grants: grants.map((grant) => ({ prefix: prefixText(grant), access: grant.access })),
  rate: String(limits.requests_per_second ?? ''),
  inflightMiB: limits.inflight_bytes === undefined ? '' : String(limits.inflight_bytes / MIB),
  watches: String(limits.watches ?? ''),
});

export const grantsOf = (form: RoleForm): Grant[] =>
  form.grants.map(({ prefix, access }) => {
    const bytes = parseKey(prefix);
    const text = decodeUtf8(bytes);
    return text === null
      ? { prefix: bytes.toString('base64'), prefix_encoding: 'base64', access }
      : { prefix: text, access };
  });

/** Returns undefined if the form sets no limit. */
export function limitsOf({ rate, inflightMiB, watches }: RoleForm): Limits | undefined {
  const limits = {
    ...(rate && { requests_per_second: Number(rate) }),
    ...(inflightMiB && { inflight_bytes: Math.round(Number(inflightMiB) * MIB) }),
    ...(watches && { watches: Number(watches) }),
  };
  return Object.keys(limits).length === 0 ? undefined : limits;
}

/** Returns the access to all keys that the form would add to the role, or null. An empty prefix is easily overlooked. */
export function addedAccessToAll(form: RoleForm, before: RoleForm | undefined): Grant['access'] | null {
  const toAll = (role: RoleForm | undefined) =>
    role?.grants.flatMap(({ prefix, access }) => (prefix === '' ? [access] : [])) ?? [];
  const held = toAll(before);
  const added = held.includes('readwrite') ? [] : toAll(form).filter((access) => !held.includes(access));
  return added.includes('readwrite') ? 'readwrite' : (added[0] ?? null);
}
