/** Tells what a token may do with keys, so that the console offers nothing else. The nodes enforce it. */
import { type Access, type Grant, permits } from '../../api/auth/access.ts';

const prefixOf = ({ prefix, prefix_encoding }: Grant): Buffer => Buffer.from(prefix, prefix_encoding);
const startsWith = (bytes: Buffer, prefix: Buffer): boolean => prefix.every((byte, i) => bytes[i] === byte);

/** True if a grant gives `access` to every key that starts with `path`. */
export const allows = (grants: readonly Grant[], access: Access, path: Buffer): boolean =>
  grants.some((grant) => permits(grant.access, access) && startsWith(path, prefixOf(grant)));

/** Returns the outermost readable prefixes under `prefix`, in order. */
export const grantedPrefixes = (grants: readonly Grant[], prefix: Buffer): Buffer[] =>
  grants
    .filter(({ access }) => permits(access, 'read'))
    .map(prefixOf)
    .filter((granted) => startsWith(granted, prefix))
    .sort(Buffer.compare)
    .filter((granted, i, all) => all.findIndex((outer) => startsWith(granted, outer)) === i);
